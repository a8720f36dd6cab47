package reconcile

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// balance starts the moves that balance a service, and returns their number.
func (tc *testCluster) balance(n int) int {
	planned, _ := NewPreview(tc.store.Snapshot()).Balance([]id.ID{serviceID(n)})
	var moves []*modelv1.TaskMove
	for _, m := range planned {
		moves = append(moves, &modelv1.TaskMove{Task: m.Task.ID.Bytes(), Node: m.To.Bytes()})
	}
	if len(moves) > 0 {
		tc.edit(n, nil, func(s *modelv1.Service) { orchestrate.MoveTasks(s, moves, time.Now().UnixNano()) })
	}
	return len(moves)
}

// runWithReturnedNode runs f after node 2 has returned. The three tasks of service 1 started while it was
// down.
func runWithReturnedNode(t *testing.T, f func(t *testing.T, tc *testCluster, fl *fakeAgents)) {
	t.Helper()
	runCluster(t, 3, func(t *testing.T, tc *testCluster, fl *fakeAgents) {
		tc.setNodeState(2, modelv1.NodeState_NODE_STATE_DOWN)
		fl.up[2] = false
		tc.create(1, 3, nil)
		fl.settle(synctest.Wait)
		tc.setNodeState(2, modelv1.NodeState_NODE_STATE_READY)
		fl.up[2] = true
		fl.settle(synctest.Wait)
		tc.wantTasks(3, "running while the node was down", tc.tasks(1, running))
		tc.wantTasks(0, "on the node that has returned", tc.tasks(1, onNode(2, running)))
		f(t, tc, fl)
	})
}

func TestBalanceMovesOneTaskToAReturnedNode(t *testing.T) {
	runWithReturnedNode(t, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		before := tc.tasks(1, running)
		if n := tc.balance(1); n != 1 {
			t.Fatalf("%d moves, want 1", n)
		}
		f.settle(synctest.Wait)
		time.Sleep(6 * time.Second) // the new task is monitored
		f.settle(synctest.Wait)
		for n := range 3 {
			tc.wantTasks(1, "on each node", tc.tasks(1, onNode(n, running)))
		}
		kept := tc.tasks(1, func(t *store.Task) bool {
			return running(t) && slices.ContainsFunc(before, func(o *store.Task) bool { return o.ID == t.ID })
		})
		tc.wantTasks(2, "not restarted", kept)
		if s := tc.store.Snapshot().Service(serviceID(1)); s.GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_COMPLETED || len(s.GetMoves()) > 0 {
			t.Errorf("service %v, want that the moves have ended", s)
		}
		if n := tc.balance(1); n != 0 {
			t.Errorf("a second call moves %d tasks, want none", n)
		}
	})
}

// settleFor lets the agents and the loop act for d.
func (f *fakeAgents) settleFor(d time.Duration) {
	f.w.t.Helper()
	for ; d > 0; d -= 5 * time.Second {
		f.settle(synctest.Wait)
		time.Sleep(5 * time.Second)
	}
	f.settle(synctest.Wait)
}

// TestAMovedTaskThatFailsReturns uses the shortest task history, in which an old task would make room for the new one.
func TestAMovedTaskThatFailsReturns(t *testing.T) {
	runWithReturnedNode(t, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		c := proto.CloneOf(tc.store.Snapshot().Cluster())
		c.Spec = &modelv1.ClusterSpec{TaskHistory: 1}
		tc.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
		failures := 0
		f.crash = func(t *store.Task) bool {
			if t.Node == nodeID(2) {
				failures++
			}
			return t.Node == nodeID(2)
		}
		tc.balance(1)
		f.settleFor(time.Minute)
		tc.wantTasks(3, "running on the other nodes", tc.tasks(1, running))
		if failures != 1 {
			t.Errorf("%d tasks failed on the node that has returned, want 1", failures)
		}
		s := tc.store.Snapshot().Service(serviceID(1))
		if u := s.GetUpdate(); u.GetState() != modelv1.UpdateState_UPDATE_STATE_COMPLETED || !strings.HasPrefix(u.GetMessage(), "0 of 1 tasks moved: task ") || len(s.GetMoves()) > 0 {
			t.Errorf("service %v, want that the move has ended", s)
		}
	})
}

func TestTasksStayIfTheirNextNodeIsLostAgain(t *testing.T) {
	runWithReturnedNode(t, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.setNodeState(2, modelv1.NodeState_NODE_STATE_DOWN) // so that the new tasks start on the others
		f.up[2] = false
		tc.scale(1, 6)
		f.settle(synctest.Wait)
		tc.setNodeState(2, modelv1.NodeState_NODE_STATE_READY)
		f.up[2] = true
		before := tc.tasks(1, running)
		if n := tc.balance(1); n != 2 {
			t.Fatalf("%d moves, want 2", n)
		}
		synctest.Wait() // the first task has a successor
		f.up[2] = false
		tc.setNodeState(2, modelv1.NodeState_NODE_STATE_DOWN)
		f.settleFor(30 * time.Second)
		kept := tc.tasks(1, func(t *store.Task) bool {
			return running(t) && slices.ContainsFunc(before, func(o *store.Task) bool { return o.ID == t.ID })
		})
		tc.wantTasks(6, "not restarted", kept)
		tc.wantTasks(6, "running", tc.tasks(1, running))
		if s := tc.store.Snapshot().Service(serviceID(1)).GetUpdate(); s.GetState() != modelv1.UpdateState_UPDATE_STATE_COMPLETED || s.GetMessage() != "0 of 2 tasks moved: a task does not run on its next node" {
			t.Errorf("update %v, want that no task has moved", s)
		}
	})
}

func TestBalanceSkipsServicesWhoseTasksMustStay(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		volume := func(source string, options map[string]string) func(*modelv1.Service, *modelv1.TaskTemplate) {
			return func(_ *modelv1.Service, tpl *modelv1.TaskTemplate) {
				tpl.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: source, Target: "/data", VolumeOptions: options}}
			}
		}
		tc.create(1, 1, volume("data", nil))
		tc.create(2, 1, volume("data", map[string]string{"type": "nfs", "device": ":/data", "o": "addr=192.0.2.1"}))
		tc.create(3, 1, volume("", nil))
		tc.create(5, 1, volume("pinned", map[string]string{"type": "nfs", "device": ":/data", "o": "addr=192.0.2.1", "pin": "true"}))
		tc.create(6, 3, func(_ *modelv1.Service, tpl *modelv1.TaskTemplate) {
			tpl.Placement = &modelv1.Placement{MaxReplicasPerNode: 1}
		})
		tc.create(4, 0, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		})
		f.settle(synctest.Wait)
		tc.create(7, 1, volume("pinned", map[string]string{"type": "nfs", "device": ":/data", "o": "addr=192.0.2.1"})) // it follows the pin
		f.settle(synctest.Wait)
		_, skipped := NewPreview(tc.store.Snapshot()).Balance([]id.ID{serviceID(1), serviceID(2), serviceID(3), serviceID(4), serviceID(5), serviceID(6), serviceID(7)})
		const hasData = "it has data in a volume of its node"
		want := map[id.ID]string{serviceID(1): hasData, serviceID(4): "it is global", serviceID(5): hasData, serviceID(6): "not all of its tasks run", serviceID(7): hasData}
		if !maps.Equal(skipped, want) {
			t.Errorf("skipped %v, want %v", skipped, want)
		}
	})
}

func TestAFailedMoveUsesNoRestartAttempt(t *testing.T) {
	for _, order := range []modelv1.UpdateOrder{modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST, modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST} {
		t.Run(order.String(), func(t *testing.T) {
			runWithReturnedNode(t, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.edit(1, nil, func(s *modelv1.Service) {
					s.Spec.Restart = &modelv1.RestartPolicy{Delay: 5e9, MaxAttempts: 1}
					s.Spec.Update = &modelv1.UpdateConfig{Parallelism: 1, Monitor: 5e9, Order: order}
				})
				f.crash = func(t *store.Task) bool { return t.Node == nodeID(2) }
				tc.balance(1)
				f.settleFor(time.Minute)
				tc.wantTasks(1, "failed on the next node", tc.tasks(1, onNode(2, (*store.Task).Terminal)))
				for _, want := range []int{3, 0} { // the one attempt, and no other
					before := tc.tasks(1, running)
					tc.wantTasks(3, "running before they crash", before)
					f.crash = func(t *store.Task) bool {
						return slices.ContainsFunc(before, func(o *store.Task) bool { return o.ID == t.ID })
					}
					f.settleFor(time.Minute)
					tc.wantTasks(0, "running that should have crashed", tc.tasks(1, func(t *store.Task) bool { return running(t) && f.crash(t) }))
					tc.wantTasks(want, "running after they have crashed", tc.tasks(1, running))
				}
			})
		})
	}
}
