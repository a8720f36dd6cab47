package control

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const oneOfThree = "service web would have 1 of 3 tasks available, and has --min-available 2"

// newMinimumWorld is newDrainWorld with a minimum of two available tasks.
func newMinimumWorld(t *testing.T, perNode uint64) *world {
	w := newDrainWorld(t, perNode)
	w.mustUpdate(func(req *controlv1.UpdateServiceRequest) { req.Spec.MinAvailable = new(uint64(2)) })
	return w
}

func (w *world) mustUpdate(change func(*controlv1.UpdateServiceRequest)) {
	w.Helper()
	if err := w.Update("web", change); err != nil {
		w.Fatal(err)
	}
}

func drainOf(node string, deadline time.Duration) *controlv1.UpdateNodeRequest {
	return &controlv1.UpdateNodeRequest{Ref: node, Availability: modelv1.Availability_AVAILABILITY_DRAIN.Enum(), Deadline: new(int64(deadline))}
}

func (w *world) wantRunning(want uint64) {
	w.Helper()
	if w.Settle(nil); w.View("web").GetRunning() != want {
		w.Errorf("%d tasks are available, want %d", w.View("web").GetRunning(), want)
	}
}

func (w *world) wantExplained(ref, want string) {
	w.Helper()
	resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: ref})
	if got := w.FormatAnswer(ref); err != nil || !strings.Contains(got, want) {
		w.Errorf("explain %s: got %q, %v; want %q", ref, got, err, want)
	}
	swarmtest.CheckCommands(w.T, resp)
}

func TestAMinimumIsCheckedWhenItChangesAndStaysUntilItIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newDrainWorld(t, 0)
		set := func(n uint64) func(*controlv1.UpdateServiceRequest) {
			return func(req *controlv1.UpdateServiceRequest) { req.Spec.MinAvailable = &n }
		}
		if err := w.Update("web", set(3)); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "want less than the number of replicas, 3") {
			t.Errorf("as many as the replicas: got %v, want a refusal", err)
		}
		global := swarmtest.Web()
		global.Spec.Name, global.Spec.Mode, global.Spec.MinAvailable = "agent", &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}, new(uint64(1))
		if _, err := w.CreateService(w.Ctx(), global); err == nil || !strings.Contains(err.Error(), "min available: want mode replicated") {
			t.Errorf("a global service: got %v, want a refusal", err)
		}

		w.mustUpdate(set(2))
		w.mustUpdate(func(req *controlv1.UpdateServiceRequest) { req.Spec.MinAvailable, req.Template.Force = nil, 1 }) // an older client
		w.mustUpdate(func(req *controlv1.UpdateServiceRequest) { req.Rollback, req.Spec, req.Template = true, nil, nil })
		svc := w.View("web").GetService()
		svc.Spec = proto.CloneOf(svc.GetSpec())
		svc.Spec.GetReplicated().Replicas = 1
		resp, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: "web", Version: svc.GetMeta().GetVersion(), Spec: svc.GetSpec()})
		if want := "service web has --min-available 2 and --replicas 1"; err != nil || !strings.Contains(strings.Join(resp.GetWarnings(), "\n"), want) {
			t.Errorf("scale to 1: got %v, %v; want the warning %q", resp, err, want)
		}
		w.wantRunning(1)
		if w.mustUpdate(set(0)); w.View("web").GetService().GetSpec().MinAvailable != nil {
			t.Errorf("got %v, want no minimum", w.View("web").GetService().GetSpec())
		}
	})
}

func TestAChangeOfANodeThatTakesAServiceBelowItsMinimumNeedsForce(t *testing.T) {
	t.Parallel()
	for _, what := range []string{"drain", "remove label", "demote"} {
		synctest.Test(t, func(t *testing.T) {
			w := newMinimumWorld(t, 1)
			w.MarkDown(3, now(w.snapshot()))
			w.wantRunning(2)
			before := w.snapshot().Node(num(2))
			_, err := w.updateNode(nodeChange(what, time.Minute))
			w.WantRefusal(err, errdefs.IsFailedPrecondition, "the tasks cannot leave node dev02: "+oneOfThree, `see "ctl explain web"; to stop the tasks anyway, use "ctl node update" with --force`)
			if w.snapshot().Node(num(2)) != before {
				t.Errorf("%s: the refused request has changed the node", what)
			}
			w.changeNode(nodeChange("other label"))
			w.changeNode(drainOf("dev03", 0)) // its task is lost already

			req := nodeChange(what, 0)
			req.Force = true
			if resp := w.changeNode(req); !slices.Contains(resp.GetWarnings(), oneOfThree) || resp.GetDeadlineIsSoft() || !resp.GetNode().GetNode().GetLeaveForced() {
				t.Errorf("%s with force: got %v, want a warning and a firm deadline", what, resp)
			}
			if what != "demote" { // the role changes later
				w.wantRunning(1)
				if w.changeNode(nodeChange("activate")).GetNode().GetNode().GetLeaveForced() {
					t.Errorf("%s: the force has outlasted the tasks", what)
				}
			}
		})
	}
}

func TestARefusedDrainListsTheServicesByName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newMinimumWorld(t, 1)
		for _, name := range []string{"c", "a", "d", "b"} {
			req := swarmtest.Web()
			req.Spec, req.Template = proto.CloneOf(w.View("web").GetService().GetSpec()), proto.CloneOf(w.View("web").GetTemplate())
			req.Spec.Name = name
			w.Create(req)
		}
		w.Settle(nil)
		w.MarkDown(3, now(w.snapshot()))
		w.wantRunning(2)
		var want []string
		for _, name := range []string{"a", "b", "c", "d", "web"} {
			want = append(want, strings.Replace(oneOfThree, "web", name, 1))
		}
		_, err := w.updateNode(drainOf("dev02", time.Minute))
		w.WantRefusal(err, errdefs.IsFailedPrecondition, strings.Join(want, "; "), "ctl explain a")
	})
}

func TestTheSecondOfTwoDrainsIsRefusedIfTheTasksHaveNoOtherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newMinimumWorld(t, 1)
		w.Raft.Before = func([]byte) error { // the other drain commits between the check and the commit of this one
			w.Raft.Before = nil
			n := proto.CloneOf(w.snapshot().Node(num(1)))
			n.Spec.Availability, n.LeaveBy = modelv1.Availability_AVAILABILITY_DRAIN, now(w.snapshot())+int64(time.Minute)
			return w.Raft.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n}})
		}
		if _, err := w.updateNode(drainOf("dev02", time.Minute)); err == nil || !strings.Contains(err.Error(), oneOfThree) {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}

func TestTwoDrainsTakeTurnsIfTheTasksHaveAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newMinimumWorld(t, 0)
		w.changeNode(drainOf("dev01", time.Minute))
		_, err := w.updateNode(nodeChange("drain")) // as through Docker's API
		w.WantRefusal(err, errdefs.IsFailedPrecondition, oneOfThree, `without a deadline, all tasks stop at once; use "ctl node update" with --deadline 2m, or with --force`)
		w.changeNode(drainOf("dev02", time.Minute))
		w.RunFor(30*time.Second, func(*store.Task) string { return "" })
		if w.wantRunning(3); w.snapshot().CountByNode(num(3)) != 3 {
			t.Errorf("dev03 has %d tasks, want all", w.snapshot().CountByNode(num(3)))
		}
	})
}

func TestATaskOutlastsTheDeadlineIfAnotherOneIsLostDuringTheDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newMinimumWorld(t, 1)
		if !w.changeNode(drainOf("dev02", time.Minute)).GetDeadlineIsSoft() {
			t.Error("the answer promises the deadline")
		}
		w.MarkDown(3, now(w.snapshot()))
		w.Pass(time.Hour)
		w.wantRunning(2)
		const why = "--min-available 2 does not allow another stop: 2 of 3 tasks are available"
		w.wantExplained("web", "it cannot leave dev02, because "+why)
		w.wantExplained("dev02", "it cannot leave dev02, because "+why)
		tasks, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Nodes: []string{"dev02"}}})
		if err != nil || len(tasks.GetTasks()) != 1 || tasks.GetTasks()[0].GetBlocked() != why {
			t.Errorf("got %v, %v; want one task that is blocked", tasks, err)
		}
		if _, err := w.updateNode(nodeChange("drain")); !errdefs.IsFailedPrecondition(err) {
			t.Errorf("a repeated drain: got %v, want a refusal", err)
		}
		w.changeNode(&controlv1.UpdateNodeRequest{Ref: "dev02", Force: true})
		w.wantRunning(1)
	})
}

func TestABlockedUpdateIsExplainedAndContinuesWithALowerMinimum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newMinimumWorld(t, 1)
		w.MarkDown(3, now(w.snapshot()))
		w.Settle(nil)
		w.mustUpdate(func(req *controlv1.UpdateServiceRequest) { req.Template.Force++ })
		w.wantRunning(2)
		w.wantExplained("web", "web: its update waits, because --min-available 2 does not allow another stop: 2 of 3 tasks are available")
		w.mustUpdate(func(req *controlv1.UpdateServiceRequest) { req.Spec.MinAvailable = new(uint64(1)) })
		w.Settle(nil)
		if got := w.FormatAnswer("web"); strings.Contains(got, "--min-available") || strings.Contains(got, "0 of 3 tasks run the new revision") {
			t.Errorf("got %q, want an update that goes on", got)
		}
	})
}

func TestThePreviewOfADrainNamesItsRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newMinimumWorld(t, 0)
		w.changeNode(drainOf("dev01", time.Minute))
		w.wantRunning(3)
		crowded := "dev02"
		if w.snapshot().CountByNode(num(3)) == 2 {
			crowded = "dev03"
		}
		for deadline, want := range map[time.Duration][]string{0: {oneOfThree}, time.Minute: nil} {
			resp, err := w.PreviewNode(w.Ctx(), &controlv1.PreviewNodeRequest{Ref: crowded, Availability: modelv1.Availability_AVAILABILITY_DRAIN, Deadline: new(int64(deadline))})
			if err != nil || !slices.Equal(resp.GetRefusals(), want) || len(resp.GetEffects()) == 0 {
				t.Errorf("deadline %v: got %v, %v; want the refusals %q and effects", deadline, resp, err, want)
			}
		}
	})
}

func allowLastStop(req *controlv1.UpdateServiceRequest) {
	req.Spec.MinAvailable, req.Spec.MayStopLastTask = new(uint64(0)), true
}

func TestAMinimumOf0IsStoredFromLevel7AndStaysUntilItIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newMinimumWorld(t, 0)
		want := func(when string, minimum uint64, mayStopLast bool) {
			t.Helper()
			if got := w.View("web").GetService().GetSpec(); got.GetMinAvailable() != minimum || got.GetMayStopLastTask() != mayStopLast {
				t.Errorf("%s: got %v, want the minimum %d and may_stop_last_task %t", when, got, minimum, mayStopLast)
			}
		}
		svc := w.View("web").GetService()
		req := &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: "web", Version: svc.GetMeta().GetVersion(), Spec: proto.CloneOf(svc.GetSpec())}
		allowLastStop(req)
		if resp, err := w.UpdateService(w.Ctx(), req); err != nil || !strings.Contains(strings.Join(resp.GetWarnings(), "\n"), "until the swarm has feature level 7") {
			t.Errorf("at level 6: got %v, %v; want a warning", resp, err)
		}
		want("at level 6", 0, false)

		w.raiseToSeventh()
		w.mustUpdate(allowLastStop)
		want("at level 7", 0, true)
		w.mustUpdate(func(req *controlv1.UpdateServiceRequest) { req.Spec.MayStopLastTask = false })
		want("after an older client", 0, true)
		w.mustUpdate(func(req *controlv1.UpdateServiceRequest) { req.Spec.MinAvailable = new(uint64(2)) })
		want("with a number", 2, false)
		w.mustUpdate(allowLastStop)
		w.mustUpdate(func(req *controlv1.UpdateServiceRequest) {
			req.Spec.MinAvailable, req.Spec.MayStopLastTask = new(uint64(0)), false
		})
		want("back at the default", 0, false)
	})
}

// newDegradedWorld has one task of web on dev01. The other nodes are down, and a host port keeps the other slots from dev01.
func newDegradedWorld(t *testing.T) *world {
	w := readyWorld(t)
	w.raiseToSeventh()
	w.ThreeWebs(func(req *controlv1.CreateServiceRequest) {
		req.Template.HostPorts = []*modelv1.PublishedPort{{Published: 80, Target: 80}}
	})
	w.Settle(nil)
	w.MarkDown(2, 1)
	w.MarkDown(3, 1)
	w.wantRunning(1)
	return w
}

func TestAnUpdateKeepsTheLastTaskAndExplainsTheWayOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newDegradedWorld(t)
		w.mustUpdate(func(req *controlv1.UpdateServiceRequest) { req.Template.Force++ })
		w.wantRunning(1)
		w.wantExplained("web", "its update waits, because a stop would leave none of the 3 tasks available")
		w.wantExplained("web", "ctl service update --min-available 0 web")
		w.mustUpdate(allowLastStop)
		w.wantRunning(1)
		if !slices.ContainsFunc(slices.Collect(w.Snapshot().Tasks()), func(t *store.Task) bool { return t.Revision == 2 && t.Available() }) {
			t.Error("the update has not replaced the last task with a minimum of 0")
		}
	})
}

func TestADrainOfTheLastTaskIsAcceptedAndWaitsUntilItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newDegradedWorld(t)
		if resp := w.changeNode(drainOf("dev01", time.Minute)); resp.GetDeadlineIsSoft() {
			t.Error("the deadline is soft")
		}
		w.wantRunning(1)
		w.wantExplained("dev01", "until another task is available or the deadline has passed")
		tasks, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{})
		if err != nil || !slices.ContainsFunc(tasks.GetTasks(), func(v *controlv1.TaskView) bool { return v.GetBlocked() != "" }) {
			t.Errorf("got the tasks %v, %v; want a blocked one", tasks, err)
		}
		w.Pass(2 * time.Minute)
		w.wantRunning(0)
	})
}
