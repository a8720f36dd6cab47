package store

import (
	"errors"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestASecondTaskForASlotConflicts(t *testing.T) {
	t.Parallel()
	for _, level := range []uint32{1, 2} {
		for _, slot := range []uint64{1, 0} { // 0: a global service, whose slot is the node
			s := small(t)
			must(t, s, opPutCluster(&modelv1.Cluster{FeatureLevel: level}))
			version := s.Snapshot().Version(KindService, web.Bytes())
			move := func(task id.ID, beside [][]byte, updates ...*logv1.TaskUpdate) error {
				snap := s.Snapshot()
				tx := &logv1.Transaction{Plans: []*logv1.ServicePlan{{
					Service: web.Bytes(), Version: version, Nodes: []*logv1.PlacementNode{{Node: node1.Bytes(), Version: snap.Version(KindNode, node1.Bytes())}},
					Slots: []*logv1.SlotPlan{{Updates: updates, Create: &logv1.TaskCreate{Task: task.Bytes(), Revision: 1, Slot: slot, Node: 1, MayRunWith: beside}}},
				}}}
				return s.ApplyProto(snap.Index()+1, 0, []*logv1.Transaction{tx})[0]
			}
			if err := move(task1, nil); err != nil {
				t.Fatal(err)
			}
			var conflict *Conflict
			if err := move(task2, nil); errors.As(err, &conflict) != (level == 2) {
				t.Errorf("level %d, slot %d: a second task: %v; want a conflict at level 2 and higher", level, slot, err)
			}
			if level == 1 {
				continue
			}
			if err := move(task2, [][]byte{task1.Bytes()}); err != nil {
				t.Errorf("slot %d: a task that starts before its predecessor stops: got error %v, want nil", slot, err)
			}
			stop := func(x id.ID) *logv1.TaskUpdate {
				return &logv1.TaskUpdate{Task: x.Bytes(), Version: s.Snapshot().Task(x).DecidedIndex, Desired: taskstate.Shutdown}
			}
			if err := move(num(103), nil, stop(task1), stop(task2)); err != nil {
				t.Errorf("slot %d: a task that replaces those that the same move stops: got error %v, want nil", slot, err)
			}
		}
	}
}

// TestAStateWithTwoTasksInASlotOpens: leaders at the first feature level could write one. The planner
// stops one of them.
func TestAStateWithTwoTasksInASlotOpens(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opPutCluster(&modelv1.Cluster{FeatureLevel: 1}), opTask(task1, web, node1, 1), opTask(task2, web, node1, 1))
	for _, raise := range []bool{false, true} {
		if raise {
			must(t, s, opRaise(2))
		}
		back := New()
		restoreInto(t, back, s)
		for _, x := range []id.ID{task1, task2} {
			if task := back.Snapshot().Task(x); task == nil || task.Slot != 1 {
				t.Errorf("level %d: task %v is %+v after opening the state, want it in slot 1", back.Snapshot().FeatureLevel(), x, task)
			}
		}
		must(t, back, opNode(num(3))) // the state goes on
	}
}

// TestASlotOfARunCompletesOnce: the plan was made before the store had the end of the other task.
func TestASlotOfARunCompletesOnce(t *testing.T) {
	t.Parallel()
	for _, slot := range []uint64{1, 0} { // 0: a global job, whose slot is the node
		s := small(t)
		must(t, s, opPutCluster(&modelv1.Cluster{FeatureLevel: 2}))
		create := func(task id.ID, run uint64) error {
			snap := s.Snapshot()
			tx := &logv1.Transaction{Plans: []*logv1.ServicePlan{{
				Service: web.Bytes(), Version: snap.Version(KindService, web.Bytes()),
				Nodes: []*logv1.PlacementNode{{Node: node1.Bytes(), Version: snap.Version(KindNode, node1.Bytes())}},
				Slots: []*logv1.SlotPlan{{Create: &logv1.TaskCreate{Task: task.Bytes(), Revision: 1, Slot: slot, Node: 1, Run: run}}},
			}}}
			return s.ApplyProto(snap.Index()+1, 0, []*logv1.Transaction{tx})[0]
		}
		if err := create(task1, 7); err != nil {
			t.Fatal(err)
		}
		must(t, s, &logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
			Task: task1.Bytes(), Node: node1.Bytes(), Status: &modelv1.TaskStatus{State: taskstate.Complete}}}})
		if got := s.Snapshot().Task(task1).Run; got != 7 {
			t.Errorf("slot %d: the task belongs to run %d, want 7", slot, got)
		}
		var conflict *Conflict
		if err := create(task2, 7); !errors.As(err, &conflict) {
			t.Errorf("slot %d: a second task of the run: got error %v, want a conflict", slot, err)
		}
		if err := create(task2, 8); err != nil {
			t.Errorf("slot %d: a task of the next run: got error %v, want nil", slot, err)
		}
	}
}

// TestACompletedTaskOfAJobIsNotReplaced: its end arrives between the plan and its apply.
func TestACompletedTaskOfAJobIsNotReplaced(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opPutCluster(&modelv1.Cluster{FeatureLevel: 2}))
	move := func(slot *logv1.SlotPlan) error {
		snap := s.Snapshot()
		tx := &logv1.Transaction{Plans: []*logv1.ServicePlan{{
			Service: web.Bytes(), Version: snap.Version(KindService, web.Bytes()),
			Nodes: []*logv1.PlacementNode{{Node: node1.Bytes(), Version: snap.Version(KindNode, node1.Bytes())}},
			Slots: []*logv1.SlotPlan{slot},
		}}}
		return s.ApplyProto(snap.Index()+1, 0, []*logv1.Transaction{tx})[0]
	}
	create := func(x id.ID) *logv1.TaskCreate {
		return &logv1.TaskCreate{Task: x.Bytes(), Revision: 1, Slot: 1, Node: 1, Run: 7}
	}
	if err := move(&logv1.SlotPlan{Create: create(task1)}); err != nil {
		t.Fatal(err)
	}
	replace := &logv1.SlotPlan{Create: create(task2), Updates: []*logv1.TaskUpdate{
		{Task: task1.Bytes(), Version: s.Snapshot().Task(task1).DecidedIndex, Desired: taskstate.Shutdown}}}
	must(t, s, opReport(task1, node1, &modelv1.TaskStatus{State: taskstate.Complete}))
	var conflict *Conflict
	if err := move(replace); !errors.As(err, &conflict) || s.Snapshot().Task(task2) != nil {
		t.Errorf("a plan that replaces a completed task: %v, want a conflict", err)
	}
}
