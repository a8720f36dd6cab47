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
				x := &serviceHistory{c: c, ms: ms, ws: c.workers(4, ms[0]), rng: rand.New(rand.NewPCG(seed, 3))}
				x.create()
				for x.changes = range historySteps {
					x.step()
					time.Sleep(time.Duration(x.rng.IntN(12000)) * time.Millisecond)
				}
				x.heal()
				x.finish()
				x.check()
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

func (x *serviceHistory) logf(format string, args ...any) {
	x.c.t.Logf("t=%v HISTORY %s", time.Since(x.c.log.began), fmt.Sprintf(format, args...))
}

func (x *serviceHistory) create() {
	x.c.t.Helper()
	m := x.ms[0]
	ctx, stop := x.c.within(30 * time.Second)
	defer stop()
	for _, name := range historySecrets {
		if _, err := m.control().CreateSecret(ctx, &controlv1.CreateSecretRequest{RequestId: requestID(), Spec: &modelv1.FileSpec{Name: name}, Data: []byte("zero")}); err != nil {
			x.c.t.Fatal(err)
		}
	}
	if _, err := m.control().CreateNetwork(ctx, &controlv1.CreateNetworkRequest{RequestId: requestID(), Spec: &modelv1.NetworkSpec{Name: "front"}}); err != nil {
		x.c.t.Fatal(err)
	}
	for _, name := range historyServices {
		spec, tpl := replicated(name, 3), template(name+":1")
		spec.Update = &modelv1.UpdateConfig{Parallelism: 1 + x.rng.Uint64N(2), Monitor: int64(2 * time.Second), Order: stopFirst, FailureAction: rollsBack}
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
			x.c.t.Fatal(err)
		}
	}
}

// step makes one random change. The managers can refuse it.
func (x *serviceHistory) step() {
	name, via := historyServices[x.rng.IntN(len(historyServices))], x.anyManager()
	image := fmt.Sprintf("%s:%d", name, x.changes+2)
	edit := func(what string, change func(*controlv1.UpdateServiceRequest)) {
		x.logf("%s %s through %s: %v", what, name, via.name, via.edit(name, change))
	}
	switch x.rng.IntN(12) {
	case 0, 1:
		edit("update", func(q *controlv1.UpdateServiceRequest) { q.Template.Container.Image = image })
	case 2:
		edit("update to a program that fails", func(q *controlv1.UpdateServiceRequest) {
			q.Template.Container.Image, q.Template.Container.Command = image, []string{"exit", "1"}
		})
	case 3:
		edit("update to a missing image", func(q *controlv1.UpdateServiceRequest) { q.Template.Container.Image = "missing:1" })
	case 4:
		replicas := x.rng.Uint64N(5)
		edit("scale", func(q *controlv1.UpdateServiceRequest) {
			if r := q.GetSpec().GetReplicated(); r != nil {
				r.Replicas = replicas
			}
		})
	case 5:
		edit("roll back", func(q *controlv1.UpdateServiceRequest) { q.Rollback, q.Spec, q.Template = true, nil, nil })
	case 6, 7:
		x.rotate(via, historySecrets[x.rng.IntN(len(historySecrets))])
	case 8:
		ctx, stop := x.c.within(10 * time.Second)
		defer stop()
		_, err := via.control().BalanceServices(ctx, &controlv1.BalanceServicesRequest{RequestId: requestID()})
		x.logf("balance: %v", err)
	case 9:
		w, a := x.ws[x.rng.IntN(len(x.ws))], []modelv1.Availability{activeNode, pausedNode, drainedNode}[x.rng.IntN(3)]
		x.logf("%s %v: %v", w.name, a, via.update(w, 0, a))
	case 10, 11:
		x.loseOrStart()
	}
}

func (x *serviceHistory) anyManager() *host {
	up := slices.DeleteFunc(slices.Clone(x.ms), func(m *host) bool { return m == x.lost })
	return up[x.rng.IntN(len(up))]
}

func (x *serviceHistory) rotate(via *host, secret string) {
	ctx, stop := x.c.within(10 * time.Second)
	defer stop()
	_, err := via.control().RotateSecret(ctx, &controlv1.RotateSecretRequest{RequestId: requestID(), Ref: secret, Data: []byte(fmt.Sprint(x.changes))})
	x.logf("rotate %s: %v", secret, err)
}

// loseOrStart starts the lost host, or kills one.
func (x *serviceHistory) loseOrStart() {
	if x.lost != nil {
		x.logf("start %s", x.lost.name)
		x.lost.start()
		x.lost = nil
		return
	}
	all := slices.Concat(x.ms, x.ws)
	x.lost = all[x.rng.IntN(len(all))]
	x.logf("kill %s", x.lost.name)
	x.lost.kill()
}

// heal starts the lost host and lets every worker run tasks.
func (x *serviceHistory) heal() {
	x.c.t.Helper()
	if x.lost != nil {
		x.loseOrStart()
	}
	x.c.until(time.Minute, "every worker active", func() bool {
		return !slices.ContainsFunc(x.ws, func(w *host) bool { return x.ms[0].update(w, 0, activeNode) != nil })
	})
}

// finish waits for the updates and rotations that are in progress, and then updates each service to a program that works.
func (x *serviceHistory) finish() {
	x.c.t.Helper()
	x.settle("the updates and rotations of the history")
	for _, name := range historyServices {
		if err := x.ms[0].edit(name, func(q *controlv1.UpdateServiceRequest) {
			q.Template.Container.Image, q.Template.Container.Command = name+":last", nil
			if r := q.GetSpec().GetReplicated(); r != nil {
				r.Replicas = 3
			}
		}); err != nil {
			x.c.t.Fatalf("the last update of %s: %v", name, err)
		}
	}
	x.settle("the last updates")
	for _, secret := range historySecrets {
		x.rotate(x.ms[0], secret)
		x.settle("the last rotation of " + secret)
	}
}

// settle waits until no update and no rotation is in progress.
func (x *serviceHistory) settle(what string) {
	x.c.t.Helper()
	for began := time.Now(); x.busy(); time.Sleep(10 * time.Second) {
		if time.Since(began) > 20*time.Minute {
			for _, name := range historyServices {
				x.ms[0].logState(name)
			}
			x.c.t.Fatalf("%s have not ended after 20 minutes", what)
		}
	}
}

func (x *serviceHistory) busy() bool {
	x.c.t.Helper()
	for _, name := range historyServices {
		switch x.service(name).GetService().GetUpdate().GetState() {
		case modelv1.UpdateState_UPDATE_STATE_UPDATING, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED:
			return true
		}
	}
	return slices.ContainsFunc(historySecrets, func(name string) bool {
		switch x.rotation(name).GetState() {
		case modelv1.FileRotationState_FILE_ROTATION_STATE_UPDATING, modelv1.FileRotationState_FILE_ROTATION_STATE_ROLLING_BACK:
			return true
		}
		return false
	})
}

func (x *serviceHistory) service(name string) *controlv1.ServiceView {
	x.c.t.Helper()
	ctx, stop := x.c.within(10 * time.Second)
	defer stop()
	resp, err := x.ms[0].control().GetService(ctx, &controlv1.GetServiceRequest{Ref: name})
	if err != nil {
		x.c.t.Fatal(err)
	}
	return resp.GetService()
}

func (x *serviceHistory) rotation(secret string) *modelv1.FileRotation {
	x.c.t.Helper()
	ctx, stop := x.c.within(10 * time.Second)
	defer stop()
	resp, err := x.ms[0].control().GetSecret(ctx, &controlv1.GetSecretRequest{Ref: secret})
	if err != nil {
		x.c.t.Fatal(err)
	}
	return resp.GetSecret().GetRotation()
}

// check checks the conditions that must hold at the end.
func (x *serviceHistory) check() {
	x.c.t.Helper()
	total, containers := 0, 0
	for _, name := range historyServices {
		want := 3
		if name == "global" {
			want = len(x.ws)
		}
		total += want
		v := x.service(name)
		good := x.ms[0].tasks(name, func(t *taskView) bool { return isRunning(t) && t.GetTask().GetRevision() == v.GetService().GetTarget() })
		if image := v.GetTemplate().GetContainer().GetImage(); len(good) != want || !strings.HasSuffix(image, "/"+name+":last") {
			x.c.t.Errorf("%s: %d tasks run the target revision with the image %s, want %d with %s:last; update %v", name, len(good), image, want, name, v.GetService().GetUpdate())
			x.ms[0].logState(name)
		}
	}
	for _, w := range x.ws {
		containers += len(w.containers.Running())
	}
	if containers != total {
		x.c.t.Errorf("%d containers run for %d tasks", containers, total)
	}
	for _, secret := range historySecrets {
		if r := x.rotation(secret); r != nil {
			x.c.t.Errorf("the last rotation of the secret %s has failed: %v", secret, r)
		}
	}
	x.ms[0].checkBackup("the history")
}
