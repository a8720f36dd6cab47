package reconcile

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// loseWithSlowPull loses the node of the only task of service 1 while no node finishes a pull, and lets the node return.
func (tc *testCluster) loseWithSlowPull(f *fakeAgents) (first *store.Task) {
	tc.t.Helper()
	f.settle(synctest.Wait)
	first = tc.tasks(1, running)[0]
	home := int(first.Node[15])
	f.hang = func(*store.Task) bool { return true }
	f.loseNode(home)
	f.settleFor(15 * time.Second)
	f.up[home] = true
	tc.setNodeState(home, modelv1.NodeState_NODE_STATE_READY)
	f.settleFor(time.Minute)
	tc.wantOnlyRunning(first, "after the return of its node")
	return first
}

func (tc *testCluster) wantOnlyRunning(want *store.Task, when string) {
	tc.t.Helper()
	if got := tc.tasks(1, running); len(got) != 1 || got[0].ID != want.ID {
		tc.t.Errorf("%s, tasks %v run, want only the first one", when, got)
	}
}

func TestATaskThatReturnsServesUntilItsSuccessorIsPreparedAndThenFollowsTheUpdateOrder(t *testing.T) {
	for _, order := range []modelv1.UpdateOrder{modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST, modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST} {
		t.Run(order.String(), func(t *testing.T) {
			runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.create(1, 1, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
					s.Spec.Update = &modelv1.UpdateConfig{Parallelism: 1, Order: order}
				})
				first := tc.loseWithSlowPull(f)
				f.hang, f.up[int(first.Node[15])] = nil, false // the first container uses its grace period
				f.settle(synctest.Wait)
				overlaps := len(tc.tasks(1, running)) == 1
				if stops := tc.store.Snapshot().Task(first.ID).Desired == taskstate.Shutdown; !stops || overlaps != (order == modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST) {
					t.Errorf("the first task stops: %v, and the next one runs beside it: %v", stops, overlaps)
				}
				f.up[int(first.Node[15])] = true
				f.settle(synctest.Wait)
				if got := tc.tasks(1, wanted); len(got) != 1 || got[0].Node == first.Node || !running(got[0]) || got[0].Reason != "" {
					t.Errorf("tasks %v, want one that runs on the other node and has no reason", got)
				}
			})
		})
	}
}

func TestATaskThatReturnsStaysIfNoSuccessorIsBetter(t *testing.T) {
	for name, tt := range map[string]struct {
		nodes   int
		change  func(*modelv1.Service, *modelv1.TaskTemplate)
		rejects bool
	}{
		"no other node":        {nodes: 1},
		"the others reject it": {nodes: 2, rejects: true},
		"a global service": {nodes: 1, change: func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		}},
		"data without a pin": {nodes: 2, change: func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
			t.Container = pinnedTemplate(0, "db").GetContainer()
			t.Container.Mounts[0].VolumeOptions = nil
		}},
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, tt.nodes, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
				tc.create(1, 1, tt.change)
				first := tc.loseWithSlowPull(f)
				f.hang, f.reject = nil, func(*store.Task) bool { return tt.rejects }
				f.settleFor(time.Minute)
				tc.wantOnlyRunning(first, "after the pull")
				tc.wantTasks(1, "wanted", tc.tasks(1, wanted))
			})
		})
	}
}

func TestATaskWithoutAPinIsKeptForOneDay(t *testing.T) {
	runCluster(t, 1, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, nil)
		f.settle(synctest.Wait)
		f.loseNode(0)
		time.Sleep(23 * time.Hour)
		tc.wantTasks(1, "kept", tc.tasks(1, running))
		time.Sleep(2 * time.Hour)
		synctest.Wait()
		tc.wantTasks(0, "kept after a day", tc.tasks(1, running))
	})
}

func isHeldTask(t *store.Task) bool { return t.Held() && t.Desired <= taskstate.Running }

// silence makes nodes Unknown.
func (f *fakeAgents) silence(nodes ...int) {
	for _, n := range nodes {
		f.up[n] = false
		f.w.setNodeState(n, modelv1.NodeState_NODE_STATE_UNKNOWN)
	}
}

func TestThePreparedSuccessorOfASilentNodeTakesOverOrEnds(t *testing.T) {
	for name, returns := range map[string]bool{"the node is lost": false, "the node returns": true} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.create(1, 1, nil)
				f.settle(synctest.Wait)
				want := tc.tasks(1, running)[0]
				home := int(want.Node[15])
				f.silence(home)
				f.settleFor(6 * time.Second)
				held := tc.tasks(1, isHeldTask)
				if len(held) != 1 || held[0].Observed != taskstate.Ready {
					t.Fatalf("held tasks %v, want a prepared one", held)
				}
				tc.wantOnlyRunning(want, "while the node is silent")
				if returns {
					f.up[home] = true
					tc.setNodeState(home, modelv1.NodeState_NODE_STATE_READY)
				} else {
					f.loseNode(home)
					want = held[0]
				}
				f.settle(synctest.Wait)
				if got := tc.tasks(1, wanted); len(got) != 1 || got[0].ID != want.ID || !running(got[0]) || got[0].Reason != "" {
					t.Errorf("tasks %v, want only %v, running and without a reason", got, want.ID)
				}
			})
		})
	}
}

func TestNoSuccessorIsPreparedWhileMostNodesAreSilent(t *testing.T) {
	runCluster(t, 5, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createOnFirstNode(f, 1, nil)
		f.silence(0, 1, 2)
		f.settleFor(6 * time.Second)
		tc.wantTasks(0, "held while three of five nodes are silent", tc.tasks(1, isHeldTask))
		f.up[2] = true
		tc.setNodeState(2, modelv1.NodeState_NODE_STATE_READY)
		f.settle(synctest.Wait)
		tc.wantTasks(1, "held after the return of another node", tc.tasks(1, isHeldTask))
	})
}

func TestNoSuccessorIsPreparedForARestartOfTheDaemon(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createOnFirstNode(f, 1, nil)
		tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(0).Bytes(), Status: &modelv1.NodeStatus{
			State: modelv1.NodeState_NODE_STATE_UNKNOWN, LostSince: time.Now().UnixNano(), Farewell: modelv1.Farewell_FAREWELL_RESTARTING,
		}}}})
		f.settleFor(30 * time.Second)
		tc.wantTasks(0, "held during a restart", tc.tasks(1, isHeldTask))
	})
}

func TestNoSuccessorIsPreparedAwayFromLocalData(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createUnpinned(f)
		f.silence(int(tc.tasks(1, running)[0].Node[15]))
		f.settleFor(6 * time.Second)
		tc.wantTasks(0, "held beside local data", tc.tasks(1, isHeldTask))
	})
}
