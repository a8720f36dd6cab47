package reconcile

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// describe changes the description of a node, as its agent would.
func (tc *testCluster) describe(n int, change func(*modelv1.NodeDescription)) {
	d := proto.CloneOf(tc.store.Snapshot().Node(nodeID(n)).GetDescription())
	change(d)
	tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(n).Bytes(), Description: d}}})
}

func (tc *testCluster) giveMemory(nodes int, bytes int64) {
	for n := range nodes {
		tc.describe(n, func(d *modelv1.NodeDescription) { d.Resources = &modelv1.Resources{MemoryBytes: bytes} })
	}
}

func (tc *testCluster) drainFor(n int, deadline time.Duration) {
	tc.node(n, func(n *modelv1.Node) {
		n.Spec.Availability, n.LeaveBy = modelv1.Availability_AVAILABILITY_DRAIN, time.Now().Add(deadline).UnixNano()
	})
}

func reserving(bytes int64) *modelv1.TaskTemplate {
	return &modelv1.TaskTemplate{Reservations: &modelv1.Resources{MemoryBytes: bytes}}
}

func makeGlobal(s *modelv1.Service) {
	s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
}

func runsRevision(number uint64) func(*store.Task) bool {
	return func(t *store.Task) bool { return running(t) && t.Revision == number }
}

func TestAnUpdateOfFullNodesKeepsEachSlotOnItsNode(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.giveMemory(3, 10)
		full := func(t *modelv1.TaskTemplate, bytes int64) *modelv1.TaskTemplate {
			t.Reservations, t.HostPorts, t.Placement = reserving(bytes).GetReservations(), portTemplate(0).GetHostPorts(), &modelv1.Placement{MaxReplicasPerNode: 1}
			return t
		}
		tc.create(1, 3, func(s *modelv1.Service, t *modelv1.TaskTemplate) { full(t, 8); s.Spec.Update.Parallelism = 2 })
		f.settle(synctest.Wait)
		tc.create(2, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) { t.Reservations = reserving(5).GetReservations() })
		before := tc.tasks(1, running)
		tc.edit(1, full(&modelv1.TaskTemplate{}, 10), nil)
		tc.settleUpdate(f)
		after := tc.tasks(1, runsRevision(2))
		tc.wantTasks(3, "updated", after)
		for i, task := range after {
			if task.Node != before[i].Node {
				t.Errorf("slot %d has changed its node", task.Slot)
			}
		}
		tc.wantTasks(0, "of the service that waits for memory", tc.tasks(2, running))
	})
}

func TestAGlobalUpdateKeepsTheTaskOfAFullNodeAndNamesIt(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.giveMemory(3, 10)
		tc.create(2, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) { t.Reservations = reserving(7).GetReservations() })
		tc.create(1, 0, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
			makeGlobal(s)
			t.Reservations = reserving(2).GetReservations()
		})
		f.settle(synctest.Wait)
		tc.edit(1, reserving(9), nil)
		f.settleFor(time.Minute)
		tc.wantTasks(2, "updated", tc.tasks(1, runsRevision(2)))
		tc.wantTasks(1, "kept", tc.tasks(1, runsRevision(1)))
		if got := tc.store.Snapshot().Service(serviceID(1)).GetRefusal(); !strings.HasPrefix(got, "dev00 gets no new task: has less than 9B of memory free") {
			t.Errorf("refusal %q, want the node and its memory", got)
		}
		tc.scale(2, 0)
		f.settle(synctest.Wait)
		tc.wantTasks(3, "updated after the room is free", tc.tasks(1, runsRevision(2)))
	})
}

func TestAPinnedTaskKeepsItsRoomDuringTheRestartDelay(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.giveMemory(1, 10)
		tc.create(2, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
			t.Container, t.Reservations = pinnedTemplate(0, "db").GetContainer(), reserving(8).GetReservations()
		})
		f.settle(synctest.Wait)
		tc.create(1, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) { t.Reservations = reserving(8).GetReservations() })
		tc.report(tc.tasks(2, running)[0], taskstate.Failed)
		f.settleFor(time.Minute)
		tc.wantTasks(1, "with the volume", tc.tasks(2, running))
		tc.wantTasks(0, "of the other service", tc.tasks(1, running))
	})
}

func TestADrainStopsPinnedTasksAfterTheOthersAndGlobalOnesLast(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.node(1, func(n *modelv1.Node) { n.Spec.Availability = modelv1.Availability_AVAILABILITY_PAUSE })
		tc.create(1, 0, func(s *modelv1.Service, _ *modelv1.TaskTemplate) { makeGlobal(s) })
		tc.createPinned(2, 1, "db")
		tc.create(3, 2, func(s *modelv1.Service, _ *modelv1.TaskTemplate) { s.Spec.Update.Monitor = 0 }) // so no time has to pass
		f.settle(synctest.Wait)
		tc.node(1, func(n *modelv1.Node) { n.Spec.Availability = modelv1.Availability_AVAILABILITY_ACTIVE })
		tc.drainFor(0, time.Hour)
		left := func(service int, ok func(*store.Task) bool) int {
			return len(tc.tasks(service, func(t *store.Task) bool { return t.Node == nodeID(0) && ok(t) }))
		}
		unended := func(t *store.Task) bool { return !t.Terminal() }
		for synctest.Wait(); f.step(); synctest.Wait() {
			if len(tc.tasks(3, running)) == 0 || left(3, unended) > 0 && left(2, running) == 0 || left(2, unended) > 0 && left(1, running) == 0 {
				t.Fatalf("a task stops too early: %v", tc.tasks(1, unended))
			}
		}
		if n := left(1, unended) + left(2, unended) + left(3, unended); n != 0 {
			t.Errorf("%d tasks wait for the deadline, want none", n)
		}
		tc.wantTasks(2, "on the other node", tc.tasks(3, running))
	})
}

func TestATaskReachesTheNodeThatDoesNotRejectIt(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		f.reject = func(t *store.Task) bool { return t.Node != nodeID(2) }
		tc.create(1, 1, func(s *modelv1.Service, _ *modelv1.TaskTemplate) { s.Spec.Restart.MaxAttempts = 2 })
		f.settleFor(time.Minute)
		tc.wantTasks(1, "running", tc.tasks(1, running))
	})
}
