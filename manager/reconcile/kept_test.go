package reconcile

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/phrase"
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

// silence makes a node Unknown, with a message.
func (f *fakeAgents) silence(n int, message string) {
	f.up[n] = false
	f.w.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(n).Bytes(), Status: &modelv1.NodeStatus{
		State: modelv1.NodeState_NODE_STATE_UNKNOWN, LostSince: time.Now().UnixNano(), Message: message,
	}}}})
}

func TestThePreparedSuccessorOfASilentNodeTakesOverOrEnds(t *testing.T) {
	for name, returns := range map[string]bool{"the node is lost": false, "the node returns": true} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.create(1, 1, nil)
				f.settle(synctest.Wait)
				want := tc.tasks(1, running)[0]
				home := int(want.Node[15])
				f.silence(home, phrase.Silence(false, false))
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

func TestASilenceThatEndsAfterOneEntryLeavesNoTaskInTheHistory(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, nil)
		f.settle(synctest.Wait)
		home := int(tc.tasks(1, running)[0].Node[15])
		var returned atomic.Bool
		tc.mu.Lock()
		tc.before = func() error {
			if len(tc.tasks(1, isHeldTask)) > 0 && !returned.Load() {
				return errRefused
			}
			return nil
		}
		tc.mu.Unlock()
		f.silence(home, phrase.Silence(false, false))
		f.settleFor(6 * time.Second)
		tc.wantTasks(1, "held", tc.tasks(1, isHeldTask))
		f.up[home] = true
		tc.setNodeState(home, modelv1.NodeState_NODE_STATE_READY)
		returned.Store(true)
		f.settleFor(time.Minute)
		tc.wantTasks(1, "in the history", tc.tasks(1, func(*store.Task) bool { return true }))
	})
}

func TestNoSuccessorIsPreparedForANodeThatIsExpectedBack(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createOnFirstNode(f, 1, nil)
		for _, message := range []string{phrase.SessionBroken, "daemon restarting", phrase.Silence(false, true)} {
			f.silence(0, message)
			f.settleFor(6 * time.Second)
			tc.wantTasks(0, "held with the message "+message, tc.tasks(1, isHeldTask))
		}
	})
}

func TestNoSuccessorIsPreparedAwayFromLocalData(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createUnpinned(f)
		f.silence(int(tc.tasks(1, running)[0].Node[15]), phrase.Silence(false, false))
		f.settleFor(6 * time.Second)
		tc.wantTasks(0, "held beside local data", tc.tasks(1, isHeldTask))
	})
}

func TestTheReplacementOfAKeptTaskGetsTheRoomOfADrain(t *testing.T) {
	runCluster(t, 4, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 3, func(s *modelv1.Service, template *modelv1.TaskTemplate) {
			s.Spec.MinAvailable, template.Placement = new(uint64(2)), &modelv1.Placement{MaxReplicasPerNode: 1}
		})
		f.settleFor(time.Minute)
		first := tc.tasks(1, running)
		f.hang = anyTask
		tc.drainFor(int(first[0].Node[15]), 5*time.Minute)
		f.settleFor(5 * time.Second)
		f.loseNode(int(first[1].Node[15]))
		f.settleFor(5 * time.Second)
		f.hang = nil
		f.settleFor(time.Minute)
		tc.wantTasks(0, "running on the lost node", tc.tasks(1, onNode(int(first[1].Node[15]), running)))
		tc.wantTasks(3, "running", tc.tasks(1, running))
	})
}

func TestAnUpdateRepairsAReplacementThatNeverBecomesReady(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createOnFirstNode(f, 1, nil)
		f.hang = func(t *store.Task) bool { return t.Revision == 1 && t.Desired <= taskstate.Running }
		f.loseNode(0)
		f.settleFor(10 * time.Second)
		tc.edit(1, &modelv1.TaskTemplate{}, nil)
		f.settleFor(time.Minute)
		if got := tc.tasks(1, wanted); len(got) != 1 || got[0].Revision != 2 || !running(got[0]) {
			t.Errorf("tasks %v, want one that runs the new revision", got)
		}
	})
}

func TestAGlobalTaskThatAnUpdateHasSkippedDoesNotKeepItsRevision(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		})
		f.settle(synctest.Wait)
		f.loseNode(1)
		tc.edit(1, &modelv1.TaskTemplate{}, nil)
		f.settleFor(time.Minute)
		tc.wantTasks(0, "kept after the update", tc.tasks(1, onNode(1, running)))
	})
}

// createMembers creates three replicas on three nodes, each with a pinned volume, and with a minimum of two.
func (tc *testCluster) createMembers(f *fakeAgents) *modelv1.TaskTemplate {
	template := pinnedTemplate(0, "db{{.Task.Slot}}")
	template.Placement = &modelv1.Placement{MaxReplicasPerNode: 1}
	tc.create(1, 3, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
		s.Spec.MinAvailable, t.Container, t.Placement = new(uint64(2)), template.GetContainer(), template.GetPlacement()
	})
	f.settleFor(time.Minute)
	return template
}

func TestATaskFromBeforeARebootDoesNotCountTowardsTheMinimum(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		next := proto.CloneOf(tc.createMembers(f))
		f.loseNode(2)
		next.Force++
		tc.edit(1, next, nil)
		f.settleFor(time.Minute)
		tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(2).Bytes(), Status: &modelv1.NodeStatus{
			State: modelv1.NodeState_NODE_STATE_READY, RebootedAt: time.Now().UnixNano(),
		}}}})
		f.settleFor(time.Second)
		for n := range 2 {
			tc.wantTasks(1, "running before the rebooted node reports", tc.tasks(1, onNode(n, runsRevision(1))))
		}
	})
}

func TestASlotWithANewVolumeDoesNotTakeTheNodeOfAnotherSlot(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createMembers(f)
		tc.scale(1, 0)
		f.settleFor(time.Minute)
		tc.unpin("db1")
		tc.describe(0, func(d *modelv1.NodeDescription) { d.Volumes = nil })
		tc.create(2, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) { // the free node is now the last choice
			t.Placement = &modelv1.Placement{Constraints: []string{"node.id==" + nodeID(0).String()}}
		})
		f.settleFor(time.Minute)
		tc.scale(1, 3)
		f.settleFor(time.Minute)
		tc.wantTasks(3, "running", tc.tasks(1, running))
	})
}
