package virtualtime

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// minimumFrom and minimumCount select the random histories of services with a minimum.
var (
	minimumFrom  = flag.Uint64("minimum-from", 1, "first seed of the random histories with --min-available")
	minimumCount = flag.Uint64("minimum-count", inTier(1, 30), "number of seeds")
)

const (
	ruleMinimum  = "planned work does not take a service below its minimum of available tasks"
	minimumSteps = 50
)

// minimumServices have three replicas and a minimum of two. Each slot of db has a pinned volume, and api starts first.
var minimumServices = []string{"db", "web", "api"}

// A minimumHistory is a swarm with three workers and minimumServices.
type minimumHistory struct {
	*judge
	m   *host
	ws  []*host
	rng *rand.Rand
	// lost is the worker whose daemon does not run, or nil.
	lost *host
	// lagging has the names of the workers on which all health checks fail.
	lagging sync.Map
	// stops counts the planned stops that the rule has checked.
	stops, changes int
}

func withMinimums(t *testing.T, seed uint64, test func(*testing.T, *minimumHistory)) {
	t.Helper()
	withJudge(t, func(t *testing.T, c *cluster, j *judge) {
		h := &minimumHistory{judge: j, m: c.managers(1, nil)[0], rng: rand.New(rand.NewPCG(seed, 11))}
		defer h.reviewMinimums()
		h.ws = c.workers(3, h.m)
		ctx, stop := c.within(30 * time.Second)
		defer stop()
		for i, w := range h.ws {
			must(h.m.control().CreateVolume(ctx, &controlv1.CreateVolumeRequest{
				RequestId: requestID(), Name: fmt.Sprint("db-", i+1), Node: w.id.String(), Options: map[string]string{"pin": "true"},
			}))
			w.containers.SetScript(func(spec exec.Spec) exectest.Script {
				script := imageScript(spec.Template)
				script.Process = func(exec.ProcessSpec) string {
					if _, lags := h.lagging.Load(w.name); lags {
						return "exit 1"
					}
					return "exit 0"
				}
				return script
			})
		}
		h.m.createSecret("data")
		for _, name := range minimumServices {
			spec, tpl := withPolicy(replicated(name, 3), stopFirst, rollsBack), template(name+":1")
			spec.MinAvailable, spec.Update.Parallelism = new(uint64(2)), h.rng.Uint64N(3)
			tpl.Secrets = []*modelv1.FileReference{{Name: "key"}}
			tpl.Container.Health = &modelv1.HealthCheck{
				Test: []string{"CMD", "check"}, Interval: int64(2 * time.Second), StartPeriod: int64(10 * time.Second), Action: modelv1.HealthAction_HEALTH_ACTION_WITHDRAW,
			}
			switch name {
			case "db":
				tpl.Container.Mounts, tpl.Placement.MaxReplicasPerNode = []*modelv1.Mount{pinnedMount("db-{{.Task.Slot}}", "db")}, 1
			case "api":
				spec.Update.Order = startFirst
			}
			h.m.createFrom(spec, tpl)
		}
		h.awaitComplete()
		test(t, h)
	})
}

// isAvailable reports whether t, which may be nil, gets connections on a node that is in contact.
func isAvailable(s *store.Snapshot, t *store.Task) bool {
	return serves(s, t) && !t.Readiness().GetWithdrawn() && nodeState(s, t.Node) == ready && !shutsDown(s.Node(t.Node))
}

// reviewMinimums checks ruleMinimum for each commit since the last call. The other rules of the judge do not support volumes.
func (h *minimumHistory) reviewMinimums() {
	for _, c := range h.takeCommits() {
		if c.note != "" {
			h.tracef(c, "", "STEP %s", c.note)
			continue
		}
		h.recent = append(h.recent, c.before)
		for len(h.recent) > 1 && c.after.LogTime().Sub(h.recent[1].LogTime()) > planAge {
			h.recent = h.recent[1:]
		}
		h.traceCommit(c)
		for t := range c.after.Tasks() {
			if isAvailable(c.before, c.before.Task(t.ID)) && t.Desired == taskstate.Shutdown && !t.Terminal() && !slotOf(t).has(c.after, isAvailable) {
				h.checkStop(c.after, t)
			}
		}
	}
}

// checkStop checks the stop of the available task t, after which its slot has no such task.
func (h *minimumHistory) checkStop(after *store.Snapshot, t *store.Task) {
	h.stops++
	if !h.recently(func(s *store.Snapshot) bool {
		if !isAvailable(s, s.Task(t.ID)) || mustLeave(s, t) && s.Node(t.Node).GetLeaveForced() {
			return true
		}
		left := slices.DeleteFunc(slotsOf(s, t.Service), func(at slot) bool {
			return !at.has(s, func(s *store.Snapshot, o *store.Task) bool {
				return isAvailable(s, o) && after.Task(o.ID) != nil && after.Task(o.ID).Desired == running
			})
		})
		return uint64(len(left)) >= s.Service(t.Service).GetSpec().GetMinAvailable()
	}) {
		h.faultf(ruleMinimum, after.Service(t.Service), "%s was needed", describeTask(after, t))
	}
}

func (h *minimumHistory) available(service string) (n int) {
	s := h.state()
	for t := range s.TasksByService(id.Of(s.ServiceByName(service).GetId())) {
		if isAvailable(s, t) {
			n++
		}
	}
	return n
}

// awaitComplete waits until each service has three available tasks and no update in progress.
func (h *minimumHistory) awaitComplete() {
	h.c.t.Helper()
	for _, name := range minimumServices {
		for began := time.Now(); h.available(name) != 3 || isUpdating(h.state().ServiceByName(name)); time.Sleep(time.Second) {
			if time.Since(began) > 10*time.Minute {
				h.reviewMinimums()
				h.c.t.Fatalf("%s is not complete; explain says %v\n%s", name, h.m.explain(name), h.traceOf(name))
			}
		}
	}
}

func (h *minimumHistory) drain(w *host, deadline time.Duration, force bool) error {
	return h.m.changeNode(w, &controlv1.UpdateNodeRequest{Availability: drainedNode.Enum(), Deadline: new(int64(deadline)), Force: force})
}

func TestADatabaseWithALostMemberRefusesADrainAndDelaysAnUpdate(t *testing.T) {
	withMinimums(t, 1, func(t *testing.T, h *minimumHistory) {
		h.ws[2].kill()
		time.Sleep(3 * lease)
		if err := h.drain(h.ws[1], time.Minute, false); !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "service db would have 1 of 3") {
			t.Errorf("a drain: got %v, want a refusal", err)
		}
		h.m.mustEdit("db", toImage("db:2"))
		h.c.throughout(2*time.Minute, "two available members", func() bool { return h.available("db") == 2 })
		if found := h.m.explain("db"); !slices.ContainsFunc(found, func(f *controlv1.Finding) bool { return mentions(f, "its update waits, because --min-available 2") }) {
			t.Errorf("explain says %v, want the minimum", found)
		}
		h.ws[2].start()
		h.awaitComplete()
		if u := h.state().ServiceByName("db").GetUpdate(); u.GetState() != modelv1.UpdateState_UPDATE_STATE_COMPLETED || u.GetBlocked() != "" {
			t.Errorf("got %v, want a completed update", u)
		}

		if err := h.drain(h.ws[0], time.Minute, false); err != nil {
			t.Errorf("a drain of the complete swarm: %v", err)
		}
		if err := h.drain(h.ws[1], time.Minute, false); !errdefs.IsFailedPrecondition(err) {
			t.Errorf("a second drain: got %v, want a refusal", err)
		}
		// If the forced drain came first, the minimum would keep the task of the other drain.
		h.c.until(2*time.Minute, "the stop of the first member", func() bool { return h.available("db") == 2 })
		if err := h.drain(h.ws[1], time.Minute, true); err != nil {
			t.Errorf("a forced drain: %v", err)
		}
		h.c.until(2*time.Minute, "the stop of the second member", func() bool { return h.available("db") == 1 })
	})
}

// TestNoPlannedWorkTakesAServiceBelowItsMinimum updates, rotates, drains and balances in an order chosen from a seed, while hosts
// fail and tasks are withdrawn. Then all faults end, and a last update of each service must complete.
func TestNoPlannedWorkTakesAServiceBelowItsMinimum(t *testing.T) {
	for seed := *minimumFrom; seed < *minimumFrom+*minimumCount; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			withMinimums(t, seed, func(t *testing.T, h *minimumHistory) {
				for range minimumSteps {
					oneOf(h.rng, h.changeService, h.changeService, h.changeWorker, h.changeWorker, h.causeFault, h.changeSwarm)()
					time.Sleep(oneOf(h.rng, 0, time.Second, 5*time.Second, 15*time.Second))
					h.reviewMinimums()
				}
				h.heal()
				for _, tag := range []string{":good", ":last"} { // a rotation of the history can roll the first update back
					for _, name := range minimumServices {
						h.m.mustEdit(name, func(q *controlv1.UpdateServiceRequest) { toImage(name + tag)(q); scaleTo(3)(q) })
					}
					h.awaitComplete()
				}
				for _, name := range minimumServices {
					if u := h.state().ServiceByName(name).GetUpdate(); u.GetState() != modelv1.UpdateState_UPDATE_STATE_COMPLETED {
						t.Errorf("the last update of %s: got %v, want it completed", name, u)
					}
				}
				if h.reviewMinimums(); h.stops == 0 {
					t.Error("the rule has checked no stop")
				}
			})
		})
	}
}

// try takes a step that the managers can refuse.
func (h *minimumHistory) try(what string, step func() error) {
	h.notef("%s", what)
	if err := step(); err != nil {
		h.notef("refused: %v", err)
	}
}

func (h *minimumHistory) changeService() {
	h.changes++
	name := oneOf(h.rng, minimumServices...)
	what := fmt.Sprintf("%s:%d-%s", name, h.changes, oneOf(h.rng, "good", "good", "slow", "missing", "crashes"))
	change := toImage(what)
	switch h.rng.IntN(8) {
	case 0:
		what, change = "roll back", func(q *controlv1.UpdateServiceRequest) { q.Rollback, q.Spec, q.Template = true, nil, nil }
	case 1:
		replicas := oneOf[uint64](h.rng, 2, 3, 3)
		what, change = fmt.Sprint("scale to ", replicas), scaleTo(replicas)
	case 2:
		what, change = "change the preparation", func(q *controlv1.UpdateServiceRequest) {
			q.Spec.Update.NoPrepare = !q.GetSpec().GetUpdate().GetNoPrepare()
		}
	}
	h.try(name+": "+what, func() error { return h.m.edit(name, change) })
}

func (h *minimumHistory) changeWorker() {
	w := oneOf(h.rng, h.ws...)
	if h.rng.IntN(2) == 0 {
		h.notef("activate %s", w.name)
		h.m.setAvailability(w, activeNode)
		return
	}
	deadline, force := oneOf(h.rng, 0, time.Second, 10*time.Second, time.Minute, noDeadline), h.rng.IntN(8) == 0
	h.try(fmt.Sprintf("drain %s within %v, force: %t", w.name, deadline, force), func() error { return h.drain(w, deadline, force) })
}

func (h *minimumHistory) changeSwarm() {
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	if h.changes++; h.rng.IntN(2) == 0 {
		h.try("rotate the secret", func() error {
			_, err := h.m.control().RotateSecret(ctx, &controlv1.RotateSecretRequest{RequestId: requestID(), Ref: "key", Data: fmt.Append(nil, h.changes)})
			return err
		})
		return
	}
	h.try("balance", func() error {
		_, err := h.m.control().BalanceServices(ctx, &controlv1.BalanceServicesRequest{RequestId: requestID()})
		return err
	})
}

// causeFault begins a fault of a worker, or ends all faults.
func (h *minimumHistory) causeFault() {
	switch w, kind := oneOf(h.rng, h.ws...), h.rng.IntN(5); {
	case kind == 0:
		h.notef("the checks on %s fail", w.name)
		h.lagging.Store(w.name, true)
	case kind == 1 && h.lost == nil:
		h.notef("kill %s", w.name)
		h.lost = w
		w.kill()
	case kind == 2 && h.lost == nil:
		h.notef("shut %s down", w.name)
		h.lost = w
		w.powerOff()
		w.boot()
	default:
		h.endFaults()
	}
}

func (h *minimumHistory) endFaults() {
	h.notef("end all faults")
	if h.lagging.Clear(); h.lost != nil {
		h.lost.start()
		h.lost = nil
	}
}

func (h *minimumHistory) heal() {
	h.endFaults()
	for _, w := range h.ws {
		h.m.setAvailability(w, activeNode)
	}
	time.Sleep(lease)
}

func TestAHostThatDiedASecondAgoDoesNotCountAsAvailable(t *testing.T) {
	for name, work := range map[string]func(*minimumHistory) error{
		"update": func(h *minimumHistory) error { return h.m.edit("db", toImage("db:2")) },
		"drain":  func(h *minimumHistory) error { return h.drain(h.ws[1], time.Minute, false) },
		"update without a minimum": func(h *minimumHistory) error {
			return h.m.edit("db", func(q *controlv1.UpdateServiceRequest) {
				toImage("db:2")(q)
				q.Spec.MinAvailable, q.Spec.Update.Parallelism = new(uint64(0)), 2
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withMinimums(t, 1, func(t *testing.T, h *minimumHistory) {
				h.c.net.isolate(h.ws[2].addr, true) // as after a power failure, no packet tells the managers
				time.Sleep(time.Second)
				if state := nodeState(h.state(), h.ws[2].id); state != ready {
					t.Fatalf("the node is already %v", state)
				}
				if err := work(h); err != nil {
					t.Fatal(err)
				}
				want := max(1, int(h.state().ServiceByName("db").GetSpec().GetMinAvailable()))
				h.c.throughout(30*time.Second, "enough members on the living hosts", func() bool {
					s, living := h.state(), 0
					for task := range s.TasksByService(id.Of(s.ServiceByName("db").GetId())) {
						if isAvailable(s, task) && task.Node != h.ws[2].id {
							living++
						}
					}
					return living >= want
				})
			})
		})
	}
}

func TestTheHeartbeatsBeforeItsStopsHardlyDelayAnUpdate(t *testing.T) {
	withMinimums(t, 1, func(t *testing.T, h *minimumHistory) {
		update := func(image string, minimum uint64) time.Duration {
			h.m.mustEdit("web", func(q *controlv1.UpdateServiceRequest) {
				toImage(image)(q)
				q.Spec.MinAvailable, q.Spec.Update.Parallelism = &minimum, 1
			})
			return h.c.until(time.Minute, "the end of the update", func() bool {
				svc := h.state().ServiceByName("web")
				return svc.GetCurrent() == svc.GetTarget()
			})
		}
		// With two tasks left on two nodes, only the minimum of 2 needs heartbeats.
		with, without := update("web:2", 2), update("web:3", 1)
		t.Logf("three steps take %v with heartbeats, and %v without", with, without)
		if with > without+300*time.Millisecond {
			t.Error("want at most 100 ms more for each step")
		}
	})
}
