package virtualtime

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A history has historyRounds rounds of historySteps random changes. The swarm comes to rest after each round.
const historyRounds, historySteps = 2, 25

// TestServicesConvergeAfterARandomHistory changes services and nodes as operators do, in an order chosen from a seed, while
// hosts fail and return. A judge checks each committed change, and the swarm at rest. Then all faults end, and each service
// gets an update that works. Exactly its tasks must run with that, no rotation of a secret may hang, and a backup must be fit
// for a restore.
//
// The seed fixes the steps. Ids and the order of goroutines differ between runs, so a failure can need several runs.
func TestServicesConvergeAfterARandomHistory(t *testing.T) {
	for seed := *historyFrom; seed < *historyFrom+*historyCount; seed++ {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			withJudge(t, func(t *testing.T, c *cluster, j *judge) {
				defer func() {
					if t.Failed() {
						t.Logf("repeat with: go test ./integration/virtualtime -run ServicesConverge -history-from %d -history-count 1", seed)
					}
				}()
				h := &serviceHistory{c: c, judge: j, rng: rand.New(rand.NewPCG(seed, 3))}
				h.ms = c.managers(3, &modelv1.ClusterSpec{TaskHistory: oneOf[int64](h.rng, 1, 2, 5)})
				h.ws = c.workers(4, h.ms[0])
				h.create()
				for range historyRounds {
					for range historySteps {
						h.step()
						time.Sleep(time.Duration(h.rng.IntN(12000)) * time.Millisecond)
						j.review()
						h.checkStatus()
					}
					j.checkRest(h.anyManager(), h.works)
				}
				h.heal()
				h.finish()
				h.check()
			})
		})
	}
}

// A serviceHistory is one run.
type serviceHistory struct {
	c       *cluster
	judge   *judge
	ms, ws  []*host
	rng     *rand.Rand
	lost    *host // a host whose daemon does not run, or nil
	changes int
	// rejections has a rejection for each service that a worker cannot start.
	rejections sync.Map
}

// The services and secrets of each history. At its start and end, "global" has one task on each worker, and the others have
// three. The further service "filler" takes the memory of nodes.
var (
	historyServices = []string{"web", "api", "db", "global"}
	historySecrets  = []string{"key", "cert"}
)

const (
	activeNode, pausedNode, drainedNode = modelv1.Availability_AVAILABILITY_ACTIVE, modelv1.Availability_AVAILABILITY_PAUSE, modelv1.Availability_AVAILABILITY_DRAIN

	rollsBack, pauses     = modelv1.FailureAction_FAILURE_ACTION_ROLLBACK, modelv1.FailureAction_FAILURE_ACTION_PAUSE
	startFirst, stopFirst = modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST, modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST
)

func (h *serviceHistory) create() {
	h.c.t.Helper()
	m := h.ms[0]
	ctx, stop := h.c.within(30 * time.Second)
	defer stop()
	for _, name := range historySecrets {
		if _, err := m.control().CreateSecret(ctx, &controlv1.CreateSecretRequest{RequestId: requestID(), Spec: &modelv1.FileSpec{Name: name}, Data: []byte("zero")}); err != nil {
			h.c.t.Fatal(err)
		}
	}
	if _, err := m.control().CreateNetwork(ctx, &controlv1.CreateNetworkRequest{RequestId: requestID(), Spec: &modelv1.NetworkSpec{Name: "front"}}); err != nil {
		h.c.t.Fatal(err)
	}
	for _, w := range h.ws {
		w.containers.SetScript(func(s exec.Spec) exectest.Script { return h.script(w.name, s.ServiceName, s.Template) })
	}
	h.heal()
	for _, name := range historyServices {
		spec, tpl := replicated(name, 3), template(name+":1")
		spec.Update = &modelv1.UpdateConfig{Parallelism: 1 + h.rng.Uint64N(2), Monitor: int64(2 * time.Second), Order: stopFirst, FailureAction: rollsBack}
		tpl.Reservations = memory(1)
		for _, secret := range historySecrets {
			tpl.Secrets = append(tpl.Secrets, &modelv1.FileReference{Name: secret})
		}
		switch name {
		case "web":
			spec.Update.Order, spec.Update.FailureAction = startFirst, oneOf(h.rng, rollsBack, pauses)
			tpl.Placement.Constraints = []string{onWorkers, onSSD}
		case "api":
			spec.Update.FailureAction, tpl.Secrets = pauses, tpl.GetSecrets()[:1]
			tpl.HostPorts = []*modelv1.PublishedPort{{Published: 8080, Target: 80}}
		case "db":
			spec.Exclusive = true
		case "global":
			spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		}
		if _, err := m.control().CreateService(ctx, &controlv1.CreateServiceRequest{RequestId: requestID(), Spec: spec, Template: tpl, Networks: []*controlv1.NetworkRef{{Ref: "front"}}}); err != nil {
			h.c.t.Fatal(err)
		}
	}
	filler := template("filler:1")
	filler.Reservations = memory(4)
	m.createFrom(replicated("filler", 0), filler)
}

// heal starts the lost host and lets every worker run every task.
func (h *serviceHistory) heal() {
	h.c.t.Helper()
	h.judge.notef("end all faults")
	if h.lost != nil {
		h.loseOrStart()
	}
	h.rejections.Clear()
	h.c.until(time.Minute, "every worker active", func() bool {
		return !slices.ContainsFunc(h.ws, func(w *host) bool {
			return h.ms[0].changeNode(w, &controlv1.UpdateNodeRequest{Availability: activeNode.Enum(), LabelsAdd: ssdLabel}) != nil
		})
	})
}

// finish updates each service to a program that works and has room, and then rotates each secret.
func (h *serviceHistory) finish() {
	h.c.t.Helper()
	h.ms[0].mustEdit("filler", scaleTo(0))
	for _, name := range historyServices {
		h.ms[0].mustEdit(name, func(q *controlv1.UpdateServiceRequest) {
			q.Template.Container.Image, q.Template.Reservations, q.Template.Placement.Constraints = name+":good", memory(1), []string{onWorkers}
			scaleTo(3)(q)
			if name == "global" {
				q.Spec.Update.Order = stopFirst // each node can be too full for a second task
			}
		})
	}
	// A rotation of the history can still roll these updates back.
	h.settle("the updates and rotations of the history")
	for _, name := range historyServices {
		h.ms[0].mustEdit(name, func(q *controlv1.UpdateServiceRequest) {
			q.Template.Container.Image, q.Template.Reservations, q.Template.Placement.Constraints = name+":last", memory(1), []string{onWorkers}
		})
	}
	h.settle("the last updates")
	for _, secret := range historySecrets {
		h.rotate(h.ms[0], secret)
		h.settle("the last rotation of " + secret)
	}
}

// settle waits until no update and no rotation is in progress.
func (h *serviceHistory) settle(what string) {
	h.c.t.Helper()
	for began := time.Now(); h.busy(); time.Sleep(10 * time.Second) {
		if time.Since(began) > 20*time.Minute {
			for _, name := range historyServices {
				h.judge.logTrace(name)
			}
			h.c.t.Fatalf("%s have not ended after 20 minutes", what)
		}
	}
}

func (h *serviceHistory) busy() bool {
	h.c.t.Helper()
	for _, name := range historyServices {
		switch h.service(name).GetService().GetUpdate().GetState() {
		case modelv1.UpdateState_UPDATE_STATE_UPDATING, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED:
			return true
		}
	}
	return slices.ContainsFunc(historySecrets, func(name string) bool {
		switch h.rotation(name).GetState() {
		case modelv1.FileRotationState_FILE_ROTATION_STATE_UPDATING, modelv1.FileRotationState_FILE_ROTATION_STATE_ROLLING_BACK:
			return true
		}
		return false
	})
}

func (h *serviceHistory) service(name string) *controlv1.ServiceView {
	h.c.t.Helper()
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	resp, err := h.ms[0].control().GetService(ctx, &controlv1.GetServiceRequest{Ref: name})
	if err != nil {
		h.c.t.Fatal(err)
	}
	return resp.GetService()
}

func (h *serviceHistory) rotation(secret string) *modelv1.FileRotation {
	h.c.t.Helper()
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	resp, err := h.ms[0].control().GetSecret(ctx, &controlv1.GetSecretRequest{Ref: secret})
	if err != nil {
		h.c.t.Fatal(err)
	}
	return resp.GetSecret().GetRotation()
}

// check checks the conditions that must hold at the end.
func (h *serviceHistory) check() {
	h.c.t.Helper()
	total, containers := 0, 0
	for _, name := range historyServices {
		want := 3
		if name == "global" {
			want = len(h.ws)
		}
		total += want
		v := h.service(name)
		good := h.ms[0].tasks(name, func(t *taskView) bool { return isRunning(t) && t.GetTask().GetRevision() == v.GetService().GetTarget() })
		if image := v.GetTemplate().GetContainer().GetImage(); len(good) != want || !strings.HasSuffix(image, "/"+name+":last") {
			h.c.t.Errorf("%s: %d tasks run the target revision with the image %s, want %d with %s:last; update %v", name, len(good), image, want, name, v.GetService().GetUpdate())
			h.judge.logTrace(name)
		}
	}
	for _, w := range h.ws {
		containers += len(w.containers.Running())
	}
	if containers != total {
		h.c.t.Errorf("%d containers run for %d tasks", containers, total)
	}
	for _, secret := range historySecrets {
		if r := h.rotation(secret); r != nil {
			h.c.t.Errorf("the last rotation of the secret %s has failed: %v", secret, r)
		}
	}
	h.ms[0].checkBackup("the history")
}
