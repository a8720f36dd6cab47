package reap

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
)

var (
	epoch                            = time.Unix(1_000_000, 0)
	readyNode, lostNode, removedNode = id.ID{15: 1}, id.ID{15: 2}, id.ID{15: 3}
)

// lostFor returns two members: one in contact and one that has been Down for d.
func lostFor(d time.Duration) map[id.ID]Node {
	return map[id.ID]Node{readyNode: {}, lostNode: {Down: true, LostSince: epoch.Add(-d).UnixNano()}}
}

func task(n int, desired, observed taskstate.State, node id.ID) Task {
	return Task{ID: id.ID{14: 9, 15: byte(n)}, Node: node, Revision: 1, Slot: 1, CreatedIndex: uint64(n), Desired: desired, Observed: observed}
}

func ofRun(n uint64, t Task) Task {
	t.Run = n
	return t
}

func ran(t Task) Task {
	t.Ran = true
	return t
}

func needed(t Task) Task {
	t.Needed = true
	return t
}

func exclusive(t Task) Task {
	t.MayRun = true
	return t
}

func withAddress(t Task) Task {
	t.HasAddress = true
	return t
}

func failedAt(ago time.Duration, t Task) Task {
	t.CountsUntil = epoch.Add(5*time.Minute - ago).UnixNano()
	return t
}

func ids(list []id.ID) []int {
	var out []int
	for _, x := range list {
		out = append(out, int(x[15]))
	}
	return out
}

func TestPlan(t *testing.T) {
	t.Parallel()
	past := func(n int) Task { return task(n, taskstate.Shutdown, taskstate.Failed, readyNode) }
	live := func(n int) Task { return task(n, taskstate.Running, taskstate.Running, readyNode) }
	for _, tt := range []struct {
		name           string
		s              Input
		delete, orphan []int
		revisions      []uint64
		service        bool
		wake           time.Duration // from epoch; 0 means never
	}{
		{name: "default history of five tasks", s: Input{Tasks: []Task{past(1), past(2), past(3), past(4), past(5), past(6), live(7)}}, delete: []int{1, 2}},
		{name: "history from the cluster setting", s: Input{History: 2, Tasks: []Task{past(1), past(2), live(3)}}, delete: []int{1}},
		{name: "the last task that ran outlasts failed attempts", s: Input{History: 3, Tasks: []Task{ran(past(1)), ran(past(2)), past(3), past(4), live(5)}}, delete: []int{1, 3}},
		{name: "unless there is no history", s: Input{History: 1, Tasks: []Task{ran(past(1)), live(2)}}, delete: []int{1}},
		{name: "unlimited history", s: Input{History: -1, Tasks: []Task{past(1), past(2), past(3), past(4), past(5), past(6), live(7)}}},
		{name: "a task that moves is kept", s: Input{History: 1, Tasks: []Task{past(1), needed(past(2)), live(3)}}, delete: []int{1}},
		{name: "the first attempt of an update is kept beside the history", s: Input{History: 2, Tasks: []Task{past(1), needed(past(2)), past(3), past(4), live(5)}}, delete: []int{1, 3}},
		{name: "a recent task that is needed counts", s: Input{History: 2, Tasks: []Task{past(1), needed(past(2)), live(3)}}, delete: []int{1}},
		{name: "history long enough to count restart attempts", s: Input{History: 1, MaxAttempts: 2, Tasks: []Task{past(1), past(2), past(3), live(4)}}, delete: []int{1}},
		{name: "failures that count against a node are kept", s: Input{History: 1, Tasks: []Task{
			failedAt(6*time.Minute, past(1)), failedAt(2*time.Minute, past(2)), failedAt(time.Minute, past(3)), live(4)}}, delete: []int{1}, wake: 3 * time.Minute},
		{name: "no more failures are kept than by default", s: Input{History: 1, Tasks: []Task{
			failedAt(0, past(1)), failedAt(0, past(2)), failedAt(0, past(3)), failedAt(0, past(4)), failedAt(0, past(5)), live(6)}}, delete: []int{1}, wake: 5 * time.Minute},
		{name: "a stopping task is kept", s: Input{History: 1, Tasks: []Task{task(1, taskstate.Shutdown, taskstate.Running, readyNode), live(2)}}},
		{name: "a task that ended by itself without a successor is kept", s: Input{History: 1, Tasks: []Task{task(1, taskstate.Running, taskstate.Complete, readyNode), past(2)}}, delete: []int{2}},
		{name: "a task that was never placed is deleted", s: Input{History: 1, Tasks: []Task{task(1, taskstate.Shutdown, taskstate.Pending, id.ID{}), live(2)}}, delete: []int{1}},
		{name: "a job keeps the tasks of the runs in its record", s: Input{History: 1, Runs: []uint64{2, 3}, Tasks: []Task{
			ofRun(1, task(1, taskstate.Running, taskstate.Complete, readyNode)), ofRun(2, past(2)), ofRun(2, task(3, taskstate.Running, taskstate.Complete, readyNode)),
			ofRun(3, past(4)), ofRun(3, live(5)), ofRun(1, task(6, taskstate.Shutdown, taskstate.Running, readyNode))}}, delete: []int{1, 2, 4}},
		{name: "REMOVE: deleted after it has ended", s: Input{Tasks: []Task{task(1, taskstate.Remove, taskstate.Shutdown, readyNode), task(2, taskstate.Remove, taskstate.Running, readyNode)}}, delete: []int{1}},
		{name: "REMOVE: deleted if its node is down", s: Input{Tasks: []Task{task(1, taskstate.Remove, taskstate.Running, lostNode)}}, delete: []int{1}},
		{name: "REMOVE: its address stays its own while its node is down", s: Input{Nodes: lostFor(time.Hour), Tasks: []Task{withAddress(task(1, taskstate.Remove, taskstate.Running, lostNode))}}, wake: 23 * time.Hour},
		{name: "REMOVE: its address is free after 24 hours", s: Input{Nodes: lostFor(24 * time.Hour), Tasks: []Task{withAddress(task(1, taskstate.Remove, taskstate.Running, lostNode))}}, delete: []int{1}},
		{name: "REMOVE: its address is free if its node has stopped all containers", s: Input{Nodes: map[id.ID]Node{lostNode: {Down: true, Stopped: true, LostSince: epoch.UnixNano()}},
			Tasks: []Task{withAddress(task(1, taskstate.Remove, taskstate.Running, lostNode))}}, delete: []int{1}},
		{name: "REMOVE: its address is free if its node is not a member", s: Input{Tasks: []Task{withAddress(task(1, taskstate.Remove, taskstate.Running, removedNode))}}, delete: []int{1}},
		{name: "REMOVE: deleted if its node is not a member", s: Input{Tasks: []Task{task(1, taskstate.Remove, taskstate.Running, removedNode)}}, delete: []int{1}},
		{name: "REMOVE: kept while an exclusive container may run", s: Input{Tasks: []Task{exclusive(task(1, taskstate.Remove, taskstate.Running, lostNode))}}},
		{name: "an exclusive container that may run is not orphaned", s: Input{Nodes: lostFor(24 * time.Hour), Tasks: []Task{exclusive(task(1, taskstate.Shutdown, taskstate.Running, lostNode))}}},
		{name: "a task on a lost node waits 24 hours", s: Input{Nodes: lostFor(time.Hour), Tasks: []Task{task(1, taskstate.Shutdown, taskstate.Running, lostNode)}}, wake: 23 * time.Hour},
		{name: "a task on a lost node is orphaned after 24 hours", s: Input{Nodes: lostFor(24 * time.Hour), Tasks: []Task{task(1, taskstate.Shutdown, taskstate.Running, lostNode)}}, orphan: []int{1}},
		{name: "a task on a lost node with the desired state RUNNING is kept", s: Input{Nodes: lostFor(24 * time.Hour), Tasks: []Task{task(1, taskstate.Running, taskstate.Running, lostNode)}}},
		{name: "a task on a removed node is orphaned at once", s: Input{Tasks: []Task{task(1, taskstate.Shutdown, taskstate.Running, removedNode)}}, orphan: []int{1}},
		{name: "unreferenced revisions are deleted", s: Input{Revisions: []uint64{1, 2, 3, 4}, Kept: []uint64{4, 3, 0}, Tasks: []Task{live(1)}}, revisions: []uint64{2}},
		{name: "a removed service without tasks is deleted", s: Input{Removing: true, Revisions: []uint64{1}}, service: true},
		{name: "a removed service with a task is kept", s: Input{Removing: true, Tasks: []Task{task(1, taskstate.Remove, taskstate.Running, readyNode)}}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			tt.s.Now = epoch
			if tt.s.Nodes == nil {
				tt.s.Nodes = lostFor(0)
			}
			got := Plan(tt.s)
			if !slices.Equal(ids(got.Delete), tt.delete) || !slices.Equal(ids(got.Orphan), tt.orphan) {
				t.Errorf("deletes %v and orphans %v, want %v and %v", ids(got.Delete), ids(got.Orphan), tt.delete, tt.orphan)
			}
			if !slices.Equal(got.Revisions, tt.revisions) || got.Service != tt.service {
				t.Errorf("revisions %v, service %t; want %v, %t", got.Revisions, got.Service, tt.revisions, tt.service)
			}
			if want := (time.Time{}); tt.wake != 0 && !got.Wake.Equal(epoch.Add(tt.wake)) || tt.wake == 0 && got.Wake != want {
				t.Errorf("wake time = %v, want %v after the epoch", got.Wake, tt.wake)
			}
		})
	}
}

// TestTasksThatMayRunAreNotDeleted checks the invariant of Plan on random situations.
func TestTasksThatMayRunAreNotDeleted(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		in := Input{Now: epoch, Nodes: lostFor(time.Duration(rapid.IntRange(0, 30).Draw(t, "hours")) * time.Hour),
			History: int64(rapid.IntRange(-1, 3).Draw(t, "history"))}
		byID := make(map[id.ID]Task)
		for n := range rapid.IntRange(0, 12).Draw(t, "tasks") {
			x := task(n, rapid.SampledFrom([]taskstate.State{taskstate.Running, taskstate.Shutdown, taskstate.Remove}).Draw(t, "desired"),
				rapid.SampledFrom([]taskstate.State{taskstate.Assigned, taskstate.Running, taskstate.Complete, taskstate.Failed, taskstate.Orphaned}).Draw(t, "observed"),
				rapid.SampledFrom([]id.ID{readyNode, lostNode, removedNode}).Draw(t, "node"))
			x.Slot = uint64(rapid.IntRange(1, 3).Draw(t, "slot"))
			in.Tasks = append(in.Tasks, x)
			byID[x.ID] = x
		}
		got := Plan(in)
		for _, x := range got.Delete {
			task := byID[x]
			_, member := in.Nodes[task.Node]
			if !taskstate.Terminal(task.Observed) && (task.Desired != taskstate.Remove || (member && !in.Nodes[task.Node].Down)) {
				t.Errorf("Plan deletes %+v, which may still run", task)
			}
			if task.Desired <= taskstate.Running {
				t.Errorf("Plan deletes %+v, which the planner needs for the state of the slot", task)
			}
		}
		for _, x := range got.Orphan {
			if taskstate.Terminal(byID[x].Observed) || byID[x].Node == readyNode {
				t.Errorf("Plan orphans %+v, which has ended or is on a ready node", byID[x])
			}
		}
	})
}
