package virtualtime

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Workers with ssdLabel satisfy the constraint onSSD. No node satisfies onNoNode.
const onSSD, onNoNode = "node.labels.disk == ssd", "node.labels.disk == tape"

var ssdLabel = map[string]string{"disk": "ssd"}

// slowPull is the time for which a node prepares a slow image.
const slowPull = 20 * time.Second

func oneOf[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// imageScript returns how the containers of a template behave. The end of the image's tag selects a fault.
func imageScript(tpl *modelv1.TaskTemplate) exectest.Script {
	script := exectest.Script{PrepareDelay: 200 * time.Millisecond, StartDelay: 300 * time.Millisecond, StopDelay: time.Second, Exit: exec.Exit{Code: 1}}
	switch image := tpl.GetContainer().GetImage(); {
	case strings.HasSuffix(image, "slow"):
		script.PrepareDelay = slowPull
	case strings.HasSuffix(image, "missing"):
		script.PrepareErr = taskstate.Reject(errors.New("no such image: " + image))
	case strings.HasSuffix(image, "exits"):
		script.Ends = true
	case strings.HasSuffix(image, "crashes"):
		script.Ends, script.RunFor = true, 4*time.Second
	}
	return script
}

// rejecting is the script of a node that lacks something for a task.
var rejecting = exectest.Script{PrepareErr: taskstate.Reject(errors.New("bind source path does not exist: /srv/site"))}

// A rejection is a worker that cannot start the tasks of a service.
type rejection struct{ worker, service string }

func (h *serviceHistory) script(worker, service string, tpl *modelv1.TaskTemplate) exectest.Script {
	if _, rejects := h.rejections.Load(rejection{worker, service}); rejects {
		return rejecting
	}
	return imageScript(tpl)
}

// works reports whether a container of the template starts on the worker and keeps running.
func (h *serviceHistory) works(worker, service string, tpl *modelv1.TaskTemplate) bool {
	script := h.script(worker, service, tpl)
	return script.PrepareErr == nil && !script.Ends
}

// step makes one random change. The managers can refuse it.
func (h *serviceHistory) step() {
	h.changes++
	oneOf(h.rng, h.update, h.update, h.update, h.changeService, h.changeService, h.changeWorker, h.changeWorker, h.causeFault, h.changeSwarm)()
}

func (h *serviceHistory) edit(service, what string, change func(*controlv1.UpdateServiceRequest)) {
	via := h.anyManager()
	h.judge.notef("%s: %s", service, what)
	h.noteError(via.edit(service, change))
}

func (h *serviceHistory) noteError(err error) {
	if err != nil {
		h.judge.notef("refused: %v", err)
	}
}

// update gives a service a new image, and at times other demands on its nodes.
func (h *serviceHistory) update() {
	name := oneOf(h.rng, historyServices...)
	image := fmt.Sprintf("%s:%d-%s", name, h.changes, oneOf(h.rng, "good", "good", "good", "slow", "slow", "missing", "exits", "crashes"))
	gib, constraint := oneOf[int64](h.rng, 1, 1, 1, 2, 4), oneOf(h.rng, onWorkers, onWorkers, onWorkers, onSSD, onSSD, onSSD, onSSD, onNoNode)
	h.edit(name, fmt.Sprintf("update to %s with %d GiB and %s", image, gib, constraint), func(q *controlv1.UpdateServiceRequest) {
		q.Template.Container.Image, q.Template.Reservations = image, memory(gib)
		q.Template.Placement.Constraints = slices.Compact([]string{onWorkers, constraint})
	})
}

// changeService changes a service without a new template.
func (h *serviceHistory) changeService() {
	name := oneOf(h.rng, historyServices...)
	switch h.rng.IntN(4) {
	case 0:
		replicas := h.rng.Uint64N(5)
		h.edit(name, fmt.Sprint("scale to ", replicas), scaleTo(replicas))
	case 1:
		h.edit(name, "roll back", func(q *controlv1.UpdateServiceRequest) { q.Rollback, q.Spec, q.Template = true, nil, nil })
	case 2:
		h.edit(name, "continue the update", func(*controlv1.UpdateServiceRequest) {})
	case 3:
		policy := &modelv1.UpdateConfig{
			Parallelism: h.rng.Uint64N(3), Monitor: int64(oneOf(h.rng, 2*time.Second, 5*time.Second)), Order: oneOf(h.rng, stopFirst, startFirst),
			FailureAction: oneOf(h.rng, pauses, pauses, rollsBack, modelv1.FailureAction_FAILURE_ACTION_CONTINUE), NoPrepare: h.rng.IntN(6) == 0,
		}
		h.edit(name, fmt.Sprint("set the policy ", policy), func(q *controlv1.UpdateServiceRequest) { q.Spec.Update = policy })
	}
}

// changeWorker changes the availability or the label of a worker.
func (h *serviceHistory) changeWorker() {
	w := oneOf(h.rng, h.ws...)
	req := oneOf(h.rng,
		&controlv1.UpdateNodeRequest{Availability: drainedNode.Enum()},
		&controlv1.UpdateNodeRequest{Availability: drainedNode.Enum()},
		&controlv1.UpdateNodeRequest{Availability: pausedNode.Enum()},
		&controlv1.UpdateNodeRequest{LabelsRm: []string{"disk"}},
		&controlv1.UpdateNodeRequest{Availability: activeNode.Enum()},
		&controlv1.UpdateNodeRequest{Availability: activeNode.Enum(), LabelsAdd: ssdLabel},
		&controlv1.UpdateNodeRequest{Availability: activeNode.Enum(), LabelsAdd: ssdLabel},
	)
	if deadline := int64(oneOf(h.rng, 0, 10*time.Second, time.Minute, time.Minute, noDeadline)); deadline != 0 {
		req.Deadline = &deadline
	}
	h.judge.notef("%s: %v", w.name, req)
	h.noteError(h.anyManager().changeNode(w, req))
}

// changeSwarm makes a change that concerns several services.
func (h *serviceHistory) changeSwarm() {
	switch h.rng.IntN(4) {
	case 0, 1:
		h.rotate(h.anyManager(), oneOf(h.rng, historySecrets...))
	case 2:
		ctx, stop := h.c.within(10 * time.Second)
		defer stop()
		h.judge.notef("balance")
		_, err := h.anyManager().control().BalanceServices(ctx, &controlv1.BalanceServicesRequest{RequestId: requestID()})
		h.noteError(err)
	case 3:
		replicas := h.rng.Uint64N(5)
		h.edit("filler", fmt.Sprint("scale to ", replicas), scaleTo(replicas))
	}
}

// causeFault begins or ends a fault of a host.
func (h *serviceHistory) causeFault() {
	switch w := oneOf(h.rng, h.ws...); h.rng.IntN(6) {
	case 0, 1:
		h.loseOrStart()
	case 2:
		if w != h.lost {
			h.judge.notef("reboot %s", w.name)
			w.reboot()
		}
	case 3:
		h.restartLeader()
	case 4, 5:
		service := oneOf(h.rng, historyServices...)
		for _, w := range h.ws {
			if h.rejections.Delete(rejection{w.name, service}); h.rng.IntN(2) == 0 {
				h.judge.notef("%s rejects %s", w.name, service)
				h.rejections.Store(rejection{w.name, service}, true)
			}
		}
	}
}

// restartLeader kills the leader for so long that another manager leads, unless the quorum needs it.
func (h *serviceHistory) restartLeader() {
	if slices.Contains(h.ms, h.lost) {
		return
	}
	if i := slices.IndexFunc(h.ms, (*host).leads); i >= 0 {
		h.judge.notef("restart the leader %s", h.ms[i].name)
		h.ms[i].kill()
		time.Sleep(3 * time.Second)
		h.ms[i].start()
	}
}

// anyManager returns a manager that runs. It uses one random number, whichever is lost.
func (h *serviceHistory) anyManager() *host {
	i := h.rng.IntN(len(h.ms))
	if h.ms[i] == h.lost {
		i++
	}
	return h.ms[i%len(h.ms)]
}

func (h *serviceHistory) rotate(via *host, secret string) {
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	h.changes++
	h.judge.notef("rotate %s", secret)
	_, err := via.control().RotateSecret(ctx, &controlv1.RotateSecretRequest{RequestId: requestID(), Ref: secret, Data: []byte(fmt.Sprint(h.changes))})
	h.noteError(err)
}

// loseOrStart starts the lost host. Without one, it kills the daemon of a host or shuts a host down.
func (h *serviceHistory) loseOrStart() {
	if h.lost != nil {
		h.judge.notef("start %s", h.lost.name)
		h.lost.start()
		h.lost = nil
		return
	}
	h.lost = oneOf(h.rng, h.c.hosts...)
	if h.rng.IntN(3) > 0 {
		h.judge.notef("kill %s", h.lost.name)
		h.lost.kill()
		return
	}
	h.judge.notef("shut %s down", h.lost.name)
	h.lost.powerOff()
	h.lost.boot()
}
