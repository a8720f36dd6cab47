package virtualtime

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// historySteps is the number of random changes in one history.
const historySteps = 40

// TestServicesConvergeAfterARandomHistory changes services as operators do, in an order chosen from a seed, while hosts are lost
// and return. Then all hosts are back, and each service gets an update that works. Exactly its tasks must run with that,
// no rotation of a secret may hang, and a backup must be fit for a restore.
func TestServicesConvergeAfterARandomHistory(t *testing.T) {
	for seed := *historyFrom; seed < *historyFrom+*historyCount; seed++ {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(3, nil)
				h := &serviceHistory{c: c, ms: ms, ws: c.workers(4, ms[0]), rng: rand.New(rand.NewPCG(seed, 3))}
				h.create()
				for h.changes = range historySteps {
					h.step()
					time.Sleep(time.Duration(h.rng.IntN(12000)) * time.Millisecond)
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
	ms, ws  []*host
	rng     *rand.Rand
	lost    *host // a host whose daemon and containers were killed, or nil
	changes int
}

// The services and secrets of each history. "global" has one task on each worker, the others have three.
var (
	historyServices = []string{"web", "api", "db", "global"}
	historySecrets  = []string{"key", "cert"}
)

const (
	activeNode, pausedNode, drainedNode = modelv1.Availability_AVAILABILITY_ACTIVE, modelv1.Availability_AVAILABILITY_PAUSE, modelv1.Availability_AVAILABILITY_DRAIN

	rollsBack, pauses     = modelv1.FailureAction_FAILURE_ACTION_ROLLBACK, modelv1.FailureAction_FAILURE_ACTION_PAUSE
	startFirst, stopFirst = modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST, modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST
)

func (h *serviceHistory) logf(format string, args ...any) {
	h.c.t.Logf("t=%v HISTORY %s", time.Since(h.c.log.began), fmt.Sprintf(format, args...))
}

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
	for _, name := range historyServices {
		spec, tpl := replicated(name, 3), template(name+":1")
		spec.Update = &modelv1.UpdateConfig{Parallelism: 1 + h.rng.Uint64N(2), Monitor: int64(2 * time.Second), Order: stopFirst, FailureAction: rollsBack}
		for _, secret := range historySecrets {
			tpl.Secrets = append(tpl.Secrets, &modelv1.FileReference{Name: secret})
		}
		switch name {
		case "web":
			spec.Update.Order = startFirst
		case "api":
			spec.Update.FailureAction, tpl.Secrets = pauses, tpl.GetSecrets()[:1]
		case "db":
			spec.Exclusive = true
		case "global":
			spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		}
		if _, err := m.control().CreateService(ctx, &controlv1.CreateServiceRequest{RequestId: requestID(), Spec: spec, Template: tpl, Networks: []*controlv1.NetworkRef{{Ref: "front"}}}); err != nil {
			h.c.t.Fatal(err)
		}
	}
}

// step makes one random change. The managers can refuse it.
func (h *serviceHistory) step() {
	name, via := historyServices[h.rng.IntN(len(historyServices))], h.anyManager()
	image := fmt.Sprintf("%s:%d", name, h.changes+2)
	edit := func(what string, change func(*controlv1.UpdateServiceRequest)) {
		h.logf("%s %s through %s: %v", what, name, via.name, via.edit(name, change))
	}
	switch h.rng.IntN(12) {
	case 0, 1:
		edit("update", func(q *controlv1.UpdateServiceRequest) { q.Template.Container.Image = image })
	case 2:
		edit("update to a program that fails", func(q *controlv1.UpdateServiceRequest) {
			q.Template.Container.Image, q.Template.Container.Command = image, []string{"exit", "1"}
		})
	case 3:
		edit("update to a missing image", func(q *controlv1.UpdateServiceRequest) { q.Template.Container.Image = "missing:1" })
	case 4:
		replicas := h.rng.Uint64N(5)
		edit("scale", func(q *controlv1.UpdateServiceRequest) {
			if r := q.GetSpec().GetReplicated(); r != nil {
				r.Replicas = replicas
			}
		})
	case 5:
		edit("roll back", func(q *controlv1.UpdateServiceRequest) { q.Rollback, q.Spec, q.Template = true, nil, nil })
	case 6, 7:
		h.rotate(via, historySecrets[h.rng.IntN(len(historySecrets))])
	case 8:
		ctx, stop := h.c.within(10 * time.Second)
		defer stop()
		_, err := via.control().BalanceServices(ctx, &controlv1.BalanceServicesRequest{RequestId: requestID()})
		h.logf("balance: %v", err)
	case 9:
		w, a := h.ws[h.rng.IntN(len(h.ws))], []modelv1.Availability{activeNode, pausedNode, drainedNode}[h.rng.IntN(3)]
		h.logf("%s %v: %v", w.name, a, via.update(w, 0, a))
	case 10, 11:
		h.loseOrStart()
	}
}

func (h *serviceHistory) anyManager() *host {
	up := slices.DeleteFunc(slices.Clone(h.ms), func(m *host) bool { return m == h.lost })
	return up[h.rng.IntN(len(up))]
}

func (h *serviceHistory) rotate(via *host, secret string) {
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	_, err := via.control().RotateSecret(ctx, &controlv1.RotateSecretRequest{RequestId: requestID(), Ref: secret, Data: []byte(fmt.Sprint(h.changes))})
	h.logf("rotate %s: %v", secret, err)
}

// loseOrStart starts the lost host, or kills one.
func (h *serviceHistory) loseOrStart() {
	if h.lost != nil {
		h.logf("start %s", h.lost.name)
		h.lost.start()
		h.lost = nil
		return
	}
	all := slices.Concat(h.ms, h.ws)
	h.lost = all[h.rng.IntN(len(all))]
	h.logf("kill %s", h.lost.name)
	h.lost.kill()
}

// heal starts the lost host and lets every worker run tasks.
func (h *serviceHistory) heal() {
	h.c.t.Helper()
	if h.lost != nil {
		h.loseOrStart()
	}
	h.c.until(time.Minute, "every worker active", func() bool {
		return !slices.ContainsFunc(h.ws, func(w *host) bool { return h.ms[0].update(w, 0, activeNode) != nil })
	})
}

// finish waits for the updates and rotations that are in progress, and then updates each service to a program that works.
func (h *serviceHistory) finish() {
	h.c.t.Helper()
	h.settle("the updates and rotations of the history")
	for _, name := range historyServices {
		if err := h.ms[0].edit(name, func(q *controlv1.UpdateServiceRequest) {
			q.Template.Container.Image, q.Template.Container.Command = name+":last", nil
			if r := q.GetSpec().GetReplicated(); r != nil {
				r.Replicas = 3
			}
		}); err != nil {
			h.c.t.Fatalf("the last update of %s: %v", name, err)
		}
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
				h.ms[0].logState(name)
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
			h.ms[0].logState(name)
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
