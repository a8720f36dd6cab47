package store

import (
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// applySlotPlan applies the plan of one slot of web, in which node has the number 1.
func applySlotPlan(s *Store, node id.ID, slot *logv1.SlotPlan) error {
	snap := s.Snapshot()
	plan := &logv1.ServicePlan{
		Service: web.Bytes(), Version: snap.Service(web).GetMeta().GetVersion(), Slots: []*logv1.SlotPlan{slot},
		Nodes: []*logv1.PlacementNode{{Node: node.Bytes(), Version: snap.Node(node).GetMeta().GetVersion()}},
	}
	return s.ApplyProto(snap.Index()+1, 0, []*logv1.Transaction{{Plans: []*logv1.ServicePlan{plan}}})[0]
}

// hold creates a held successor of task1 on node.
func hold(t *testing.T, s *Store, task, node id.ID) {
	t.Helper()
	create := &logv1.TaskCreate{Task: task.Bytes(), Revision: 1, Slot: 1, Node: 1, Role: modelv1.TaskRole_TASK_ROLE_HELD, MayRunWith: [][]byte{task1.Bytes()}}
	if err := applySlotPlan(s, node, &logv1.SlotPlan{Create: create}); err != nil {
		t.Fatal(err)
	}
	must(t, s, opReport(task, node, &modelv1.TaskStatus{State: taskstate.Ready}))
}

func release(s *Store, task id.ID) error {
	t := s.Snapshot().Task(task)
	return applySlotPlan(s, t.Node, &logv1.SlotPlan{Updates: []*logv1.TaskUpdate{{Task: task.Bytes(), Version: t.DecidedIndex, TakesOver: true}}})
}

// storeWithHostPort has the service web with a host port, and task1 on node1.
func storeWithHostPort(t testing.TB) *Store {
	s, revision := New(), opRevision(web, 1)
	revision.GetPutRevision().Template.HostPorts = []*modelv1.PublishedPort{{Published: 80}}
	must(t, s, opPutCluster(&modelv1.Cluster{FeatureLevel: 4}), opNode(node1), opNode(node2), opService(web, "web"), revision)
	must(t, s, opTask(task1, web, node1, 1))
	return s
}

func TestAHeldTaskIsReleasedOnlyAfterTheTaskThatItCannotRunBeside(t *testing.T) {
	t.Parallel()
	for name, newStore := range map[string]func(testing.TB) *Store{"an exclusive service": exclusiveStore, "a host port": storeWithHostPort} {
		s, abandoned := newStore(t), num(201)
		hold(t, s, abandoned, node1)
		must(t, s, opDecide(&logv1.Decide{Task: abandoned.Bytes(), Desired: taskstate.Shutdown}))
		hold(t, s, task2, node1)
		if held := s.Snapshot().Task(task2); held.Desired != taskstate.Ready || held.UnderWay() || held.HadContainer() || s.Snapshot().ServiceCount(web).Wanted != 1 {
			t.Errorf("%s: held task %+v and %+v, want a prepared task that does not count", name, held, s.Snapshot().ServiceCount(web))
		}
		must(t, s, opDecide(&logv1.Decide{Task: task1.Bytes(), Desired: taskstate.Shutdown}))
		if release(s, task2) == nil {
			t.Errorf("%s: the task was released while its predecessor may run", name)
		}
		must(t, s, opReport(task1, node1, &modelv1.TaskStatus{State: taskstate.Shutdown}))
		if err := release(s, task2); err != nil {
			t.Errorf("%s: release after the end of the predecessor: %v", name, err)
		}
		if got := s.Snapshot().Task(task2); got.Desired != taskstate.Running || got.Role != modelv1.TaskRole_TASK_ROLE_INCUMBENT {
			t.Errorf("%s: released task %+v, want an incumbent that should run", name, got)
		}
	}
}

func TestAHeldTaskKeepsItsHostPortFromOtherSlots(t *testing.T) {
	t.Parallel()
	s := storeWithHostPort(t)
	hold(t, s, task2, node2)
	refused(t, s, "a task of another slot with the port", opTask(num(201), web, node2, 2))
}

func TestATaskThatHasEndedDoesNotTakeOver(t *testing.T) {
	t.Parallel()
	s := storeWithHostPort(t)
	hold(t, s, task2, node2)
	must(t, s, opReport(task2, node2, &modelv1.TaskStatus{State: taskstate.Rejected}))
	if release(s, task2) == nil {
		t.Error("a rejected task has taken over its slot")
	}
}

func TestATaskKeepsWhenItRanAndThatItsHostRebooted(t *testing.T) {
	t.Parallel()
	for level, stored := range map[uint32]bool{3: false, 4: true} {
		s := New()
		must(t, s, opPutCluster(&modelv1.Cluster{FeatureLevel: level}), opNode(node1), opService(web, "web"), opRevision(web, 1), opTask(task1, web, node1, 1))
		must(t, s, opReport(task1, node1, &modelv1.TaskStatus{State: taskstate.Running}))
		ranAt := s.Snapshot().Task(task1).ObservedAt
		must(t, s, opSeen(node1, &modelv1.NodeStatus{RebootedAt: ranAt + 1}, nil))
		must(t, s, opReport(task1, node1, &modelv1.TaskStatus{State: taskstate.Failed}))
		if got := s.Snapshot().Task(task1); (got.RanAt == ranAt) != stored || got.HostLost != stored {
			t.Errorf("level %d: ran at %d, host lost %v; want both stored: %v", level, got.RanAt, got.HostLost, stored)
		}
	}
}

func TestAnExclusiveTaskIsNotReleasedAfterANewerOne(t *testing.T) {
	t.Parallel()
	s, restarted := exclusiveStore(t), num(201)
	hold(t, s, task2, node2)
	failed := &modelv1.TaskStatus{State: taskstate.Failed}
	must(t, s, opReport(task1, node1, failed), opTask(restarted, web, node1, 1), opReport(restarted, node1, failed))
	if release(s, task2) == nil {
		t.Error("the task with the lower fencing token was released")
	}
}

func TestATaskIsInterruptedOnlyWhileItDoesNotServe(t *testing.T) {
	t.Parallel()
	s := New()
	must(t, s, opPutCluster(&modelv1.Cluster{FeatureLevel: 4}), opNode(node1), opService(web, "web"), opRevision(web, 1), opTask(task1, web, node1, 1))
	mark := func(desired modelv1.TaskState) func() {
		return func() {
			update := &logv1.TaskUpdate{Task: task1.Bytes(), Version: s.Snapshot().Task(task1).DecidedIndex, Desired: desired, TakesOver: desired == taskstate.Running, Interrupted: true}
			if conflict := applySlotPlan(s, node1, &logv1.SlotPlan{Updates: []*logv1.TaskUpdate{update}}); conflict != nil {
				t.Fatal(conflict)
			}
		}
	}
	for _, step := range []struct {
		name string
		do   func()
		want bool
	}{
		{"it takes over", mark(taskstate.Running), true},
		{"it runs", func() { must(t, s, opReport(task1, node1, &modelv1.TaskStatus{State: taskstate.Running})) }, false},
		{"a plan from before that report", mark(taskstate.Running), false},
		{"it is stopped", mark(taskstate.Shutdown), true},
	} {
		step.do()
		if got := s.Snapshot().Task(task1).Interrupted; got != step.want {
			t.Errorf("%s: interrupted %v, want %v", step.name, got, step.want)
		}
	}
}
