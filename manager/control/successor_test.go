package control

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	incumbent   = modelv1.TaskRole_TASK_ROLE_INCUMBENT
	heldRole    = modelv1.TaskRole_TASK_ROLE_HELD
	overlapRole = modelv1.TaskRole_TASK_ROLE_OVERLAPPING
)

// newHandover returns a swarm in which task 10 of web.1 serves on dev01, and its successor 11 is on dev02.
func newHandover(t *testing.T, role modelv1.TaskRole, state taskstate.State) *world {
	t.Helper()
	w := newWorld(t, 2)
	x := w.Create(web())
	w.TaskWithRole(10, x, 1, 1, incumbent, taskstate.Running)
	w.TaskWithRole(11, x, 1, 2, role, state)
	return w
}

func TestAHeldTaskHasTheDesiredStateReady(t *testing.T) {
	t.Parallel()
	w := newHandover(t, heldRole, taskstate.Preparing)
	for desired, want := range map[taskstate.State]byte{taskstate.Running: 10, taskstate.Ready: 11} {
		resp, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Desired: []taskstate.State{desired}}})
		if got := resp.GetTasks(); err != nil || len(got) != 1 || id.Of(got[0].GetTask().GetId()) != num(want) {
			t.Errorf("%v: got %v, %v; want task %d", desired, got, err, want)
		}
	}
}

func TestTheNameOfASlotRefersToTheTaskThatServes(t *testing.T) {
	t.Parallel()
	for role, state := range map[modelv1.TaskRole]taskstate.State{heldRole: taskstate.Ready, overlapRole: taskstate.Starting} {
		if got, err := lookup.RunningTask(newHandover(t, role, state).snapshot(), "web.1"); err != nil || got.ID != num(10) {
			t.Errorf("beside a successor with %v: got %v, %v; want the old task", role, got, err)
		}
	}
}

func TestTheLossOfASuccessorInterruptsNoTask(t *testing.T) {
	t.Parallel()
	w := newHandover(t, heldRole, taskstate.Preparing)
	w.MarkDown(2, now(w.snapshot()))
	if got := w.failures(); len(got) != 1 || got[0].GetTasks() != 0 {
		t.Errorf("got %v, want a failure without tasks", got)
	}
}

// TestTheRevisionOfASlotIsInUseUntilASuccessorTakesOver: if the update pauses, the next task gets that revision.
func TestTheRevisionOfASlotIsInUseUntilASuccessorTakesOver(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	x := w.Create(web())
	w.TaskWithRole(10, x, 1, 1, incumbent, taskstate.Running)
	if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Force++ }); err != nil {
		t.Fatal(err)
	}
	used := func() []uint64 { return lookup.TaskRevisions(w.snapshot(), w.snapshot().Service(x)) }
	w.TaskWithRole(11, x, 1, 1, heldRole, taskstate.Ready)
	w.stopTask(10, taskstate.Shutdown)
	if got := used(); !slices.Equal(got, []uint64{1, 2}) {
		t.Errorf("with a held successor: got %v, want both revisions", got)
	}
	w.stopTask(11, taskstate.Shutdown)
	w.TaskWithRole(12, x, 1, 1, incumbent, taskstate.Running)
	if got := used(); !slices.Equal(got, []uint64{2}) {
		t.Errorf("with a new incumbent: got %v, want its revision", got)
	}
}

func TestAGlobalServiceCountsTheNodesThatItLeavesOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 6)
		req := web()
		req.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		req.Template.Placement = &modelv1.Placement{Constraints: []string{"node.hostname!=dev06"}}
		x := w.Create(req)
		w.TaskWithRole(10, x, 0, 1, incumbent, taskstate.Running)
		w.TaskWithRole(11, x, 0, 1, heldRole, taskstate.Preparing)
		w.TaskWithRole(12, x, 0, 2, incumbent, taskstate.Failed)
		w.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_PAUSE)
		w.MarkDown(4, now(w.snapshot()))
		w.SetAvailability("dev05", modelv1.Availability_AVAILABILITY_DRAIN)
		if v := w.View("web"); v.GetRunning() != 1 || v.GetDesired() != 2 || v.GetLeftOut() != 2 {
			t.Errorf("got %d running, %d desired and %d left out, want 1, 2 with the failed one, and the paused and the lost node", v.GetRunning(), v.GetDesired(), v.GetLeftOut())
		}
	})
}

func TestACompletedRunKeepsTheNodesThatItHasLeftOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2)
		w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		w.MarkDown(2, now(w.snapshot()))
		req := web()
		req.Spec.Mode = &modelv1.ServiceSpec_GlobalJob{GlobalJob: &modelv1.GlobalJob{}}
		w.Create(req)
		check := func(when string) {
			if v := w.View("web"); v.GetCompletions() != 1 || v.GetLeftOut() != 1 {
				t.Errorf("%s: got %d completions and %d left out, want 1 and 1", when, v.GetCompletions(), v.GetLeftOut())
			}
		}
		w.Settle(nil)
		check("during the run")
		w.Settle(swarmtest.Ends(taskstate.Complete, ""))
		w.SetAvailability("dev02", modelv1.Availability_AVAILABILITY_DRAIN)
		check("after the run")
		w.WantCommand("ctl service update --force web", "dev02 is down")
	})
}
