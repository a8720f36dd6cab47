package reconcile

import (
	"fmt"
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

// runCluster runs f under synctest with a world of the given number of nodes, their agents
// and a loop.
func runCluster(t *testing.T, nodes int, f func(t *testing.T, tc *testCluster, fl *fakeAgents)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		for n := range nodes {
			tc.node(n, nil)
		}
		stop := tc.start()
		f(t, tc, newFakeAgents(tc, nodes, nil))
		synctest.Wait()
		stop()
	})
}

func (tc *testCluster) wantTasks(count int, what string, got []*store.Task) {
	tc.t.Helper()
	if len(got) != count {
		tc.t.Errorf("%d tasks %s, want %d", len(got), what, count)
		for i, t := range got {
			tc.t.Logf("  %d: slot %d node %v rev %d desired %s observed %s %q", i, t.Slot, t.Node, t.Revision,
				taskstate.Name(t.Desired), taskstate.Name(t.Observed), t.Reason)
		}
	}
}

func TestNewServiceIsSpreadOverNodes(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 6, nil)
		f.settle(synctest.Wait)
		tc.wantTasks(6, "running", tc.tasks(1, running))
		for n := range 3 {
			tc.wantTasks(2, "on a node", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Node == nodeID(n) }))
		}
		for i, task := range tc.tasks(1, running) {
			if task.Slot != uint64(i+1) {
				t.Errorf("slot %d at position %d, want %d", task.Slot, i, i+1)
			}
		}
	})
}

func TestDesiredStateProposesNothing(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 6, nil)
		tc.create(2, 2, func(_ *modelv1.Service, tt *modelv1.TaskTemplate) {
			tt.Placement = &modelv1.Placement{Constraints: []string{"node.role==manager"}}
		})
		f.settle(synctest.Wait)
		before := tc.entries
		time.Sleep(time.Hour)
		tc.start() // a second loop finds the same
		synctest.Wait()
		time.Sleep(time.Hour)
		if tc.entries != before {
			t.Errorf("%d entries proposed in the desired state, want none", tc.entries-before)
		}
	})
}

// TestDuplicateTaskInSlotIsStopped: released leaders could create a second task.
func TestDuplicateTaskInSlotIsStopped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		tc.node(0, nil)
		stop, f := tc.start(), newFakeAgents(tc, 1, nil)
		tc.create(1, 2, nil)
		f.settle(synctest.Wait)
		stop()
		second := &modelv1.Task{Id: idN(4, 1).Bytes(), Service: serviceID(1).Bytes(), Node: nodeID(0).Bytes(), Revision: 1, Slot: 2, Desired: taskstate.Running}
		tc.write(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: second}})
		f.settle(synctest.Wait)
		tc.wantTasks(3, "running", tc.tasks(1, running))

		stop = tc.start()
		f.settle(synctest.Wait)
		left := tc.tasks(1, running)
		tc.wantTasks(2, "running", left)
		if len(left) == 2 && (left[0].Slot != 1 || left[1].Slot != 2) {
			t.Errorf("tasks of slots %d and %d are running, want 1 and 2", left[0].Slot, left[1].Slot)
		}
		stop()
	})
}

// TestUnreadablePlacementKeepsRunningTasks: a later version wrote the constraint.
func TestUnreadablePlacementKeepsRunningTasks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		tc.node(0, nil)
		tc.create(1, 2, func(_ *modelv1.Service, tt *modelv1.TaskTemplate) {
			tt.Placement = &modelv1.Placement{Constraints: []string{"node.moon==full"}}
		})
		tc.write(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: idN(4, 1).Bytes(), Service: serviceID(1).Bytes(), Node: nodeID(0).Bytes(), Revision: 1, Slot: 1, Desired: taskstate.Running}}})
		stop := tc.start()
		newFakeAgents(tc, 1, nil).settle(synctest.Wait)
		tc.wantTasks(1, "running", tc.tasks(1, running))
		pending := tc.tasks(1, func(t *store.Task) bool { return wanted(t) && t.Node.IsZero() })
		tc.wantTasks(1, "pending", pending)
		const want = `no suitable node among 1 (1 cannot be checked: constraint "node.moon==full": unknown key`
		for _, task := range pending {
			if !strings.HasPrefix(task.Reason, want) {
				t.Errorf("reason %q, want %q", task.Reason, want)
			}
		}
		stop()
	})
}

func TestScaleDownRemovesHighestSlots(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 5, nil)
		f.settle(synctest.Wait)
		tc.scale(1, 2)
		f.settle(synctest.Wait)
		all := tc.tasks(1, func(*store.Task) bool { return true })
		tc.wantTasks(2, "left", all)
		if len(all) == 2 && (all[0].Slot != 1 || all[1].Slot != 2) {
			t.Errorf("slots %d and %d are left, want 1 and 2", all[0].Slot, all[1].Slot)
		}
		tc.scale(1, 4)
		f.settle(synctest.Wait)
		tc.wantTasks(4, "running", tc.tasks(1, running))
	})
}

func TestFailedTaskIsReplacedAfterRestartDelay(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, nil)
		f.settle(synctest.Wait)
		tc.report(tc.tasks(1, running)[0], taskstate.Failed)
		time.Sleep(4900 * time.Millisecond)
		f.settle(synctest.Wait)
		tc.wantTasks(0, "before the restart delay ended", tc.tasks(1, wanted))
		time.Sleep(200 * time.Millisecond)
		f.settle(synctest.Wait)
		tc.wantTasks(1, "after the restart delay", tc.tasks(1, running))
		tc.wantTasks(2, "in the slot's history", tc.tasks(1, func(*store.Task) bool { return true }))
	})
}

// TestRestartDelayEndsWhenLogTimeIsAhead checks that a restart delay ends if log time
// is an hour ahead and no entry is logged during the delay.
func TestRestartDelayEndsWhenLogTimeIsAhead(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, nil)
		f.settle(synctest.Wait)
		tc.advanceLogTime(time.Hour)
		for range 3 {
			tc.report(tc.tasks(1, running)[0], taskstate.Failed)
			time.Sleep(4900 * time.Millisecond)
			f.settle(synctest.Wait)
			tc.wantTasks(0, "before the restart delay ended", tc.tasks(1, wanted))
			time.Sleep(800 * time.Millisecond)
			f.settle(synctest.Wait)
			tc.wantTasks(1, "after the restart delay", tc.tasks(1, running))
		}
	})
}

// TestTaskLostByRebootIsReplacedImmediately checks that a reboot of the host does not
// count as a failure of the task, and that the failure of its successor does.
func TestTaskLostByRebootIsReplacedImmediately(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, nil)
		f.settle(synctest.Wait)
		time.Sleep(time.Second)
		tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(0).Bytes(), Status: &modelv1.NodeStatus{
			State: modelv1.NodeState_NODE_STATE_READY, RebootedAt: time.Now().UnixNano(),
		}}}})
		tc.report(tc.tasks(1, running)[0], taskstate.Failed)
		f.settle(synctest.Wait)
		tc.wantTasks(1, "immediately after the reboot", tc.tasks(1, running))
		tc.report(tc.tasks(1, running)[0], taskstate.Failed)
		f.settle(synctest.Wait)
		tc.wantTasks(0, "before the restart delay of the second task ended", tc.tasks(1, wanted))
	})
}

func TestTaskHistoryIsLimited(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, nil)
		for range 12 {
			f.settle(synctest.Wait)
			for _, task := range tc.tasks(1, running) {
				tc.report(task, taskstate.Failed)
			}
			time.Sleep(6 * time.Second)
		}
		f.settle(synctest.Wait)
		tc.wantTasks(5, "kept", tc.tasks(1, func(*store.Task) bool { return true }))
		tc.wantTasks(1, "running", tc.tasks(1, running))
	})
}

func TestTasksOfDownNodeAreReplacedAndStayReplaced(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 3, nil)
		f.settle(synctest.Wait)
		f.up[0] = false
		tc.setNodeState(0, modelv1.NodeState_NODE_STATE_UNKNOWN)
		f.settle(synctest.Wait)
		tc.wantTasks(3, "while the node is Unknown", tc.tasks(1, func(*store.Task) bool { return true }))
		start := time.Now()
		tc.setNodeState(0, modelv1.NodeState_NODE_STATE_DOWN)
		f.settle(synctest.Wait)
		tc.wantTasks(3, "running", tc.tasks(1, running))
		lost := tc.tasks(1, func(t *store.Task) bool { return t.Node == nodeID(0) })
		if len(lost) != 1 || lost[0].Desired != taskstate.Shutdown || lost[0].Observed != taskstate.Running {
			t.Fatalf("lost task %+v, want desired state shutdown and observed state running", lost)
		}
		if lost[0].Reason != "node dev00 is down" {
			t.Errorf("reason %q, want that the node is down", lost[0].Reason)
		}
		if waited := time.Since(start); waited != 0 {
			t.Errorf("replaced after %v, want 0s", waited)
		}
		f.up[0] = true
		tc.setNodeState(0, modelv1.NodeState_NODE_STATE_READY)
		f.settle(synctest.Wait)
		tc.wantTasks(0, "that should run on the returned node", tc.tasks(1, func(t *store.Task) bool { return wanted(t) && t.Node == nodeID(0) }))
		tc.wantTasks(1, "reported as shut down by the returned node", tc.tasks(1, func(t *store.Task) bool { return t.Observed == taskstate.Shutdown }))
	})
}

func TestLostTaskIsOrphanedAfterADay(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 2, nil)
		f.settle(synctest.Wait)
		f.up[0] = false
		tc.setNodeState(0, modelv1.NodeState_NODE_STATE_DOWN)
		f.settle(synctest.Wait)
		orphaned := func(t *store.Task) bool { return t.Observed == taskstate.Orphaned }
		time.Sleep(23 * time.Hour)
		tc.wantTasks(0, "orphaned after 23 hours", tc.tasks(1, orphaned))
		time.Sleep(61 * time.Minute)
		synctest.Wait()
		tc.wantTasks(1, "orphaned after a day", tc.tasks(1, orphaned))
	})
}

func TestTasksOfRemovedNodeAreReplaced(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 2, nil)
		f.settle(synctest.Wait)
		f.up[0] = false
		tc.write(remove(store.KindNode, nodeID(0).Bytes()))
		f.settle(synctest.Wait)
		tc.wantTasks(2, "running on the other node", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Node == nodeID(1) }))
		tc.wantTasks(1, "orphaned with the reason", tc.tasks(1, func(t *store.Task) bool {
			return t.Observed == taskstate.Orphaned && strings.Contains(t.Status().GetError(), "removed from the swarm")
		}))
	})
}

func TestDrainStopsTaskBeforeReplacement(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 2, nil)
		f.settle(synctest.Wait)
		tc.node(0, func(n *modelv1.Node) { n.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN })
		synctest.Wait()
		tc.wantTasks(1, "that should run until the old one has stopped", tc.tasks(1, wanted))
		f.settle(synctest.Wait)
		tc.wantTasks(2, "on the other node", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Node == nodeID(1) }))
	})
}

func TestTaskIsReplacedWhenConstraintFails(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		label := func(zone string) func(*modelv1.Node) {
			return func(n *modelv1.Node) { n.Spec.Labels = map[string]string{"zone": zone} }
		}
		tc.node(0, label("a"))
		tc.create(1, 1, func(_ *modelv1.Service, tt *modelv1.TaskTemplate) {
			tt.Placement = &modelv1.Placement{Constraints: []string{"node.labels.zone==a"}}
		})
		f.settle(synctest.Wait)
		tc.wantTasks(1, "running", tc.tasks(1, running))
		tc.node(0, label("b"))
		f.settle(synctest.Wait)
		pending := tc.tasks(1, wanted)
		tc.wantTasks(1, "pending", pending)
		if want := "no suitable node among 2 (2 do not satisfy node.labels.zone==a)"; len(pending) == 1 && pending[0].Reason != want {
			t.Errorf("reason %q, want %q", pending[0].Reason, want)
		}
		tc.node(1, label("a"))
		f.settle(synctest.Wait)
		got := tc.tasks(1, running)
		tc.wantTasks(1, "running again", got)
		if len(got) == 1 && (got[0].Node != nodeID(1) || got[0].Reason != "") {
			t.Errorf("task on node %v with reason %q, want the matching node and no reason", got[0].Node, got[0].Reason)
		}
	})
}

func TestPendingTaskIsPlacedWhenResourcesAreFreed(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(0).Bytes(),
			Description: &modelv1.NodeDescription{Resources: &modelv1.Resources{MemoryBytes: 1000}}}}})
		big := func(_ *modelv1.Service, tt *modelv1.TaskTemplate) {
			tt.Reservations = &modelv1.Resources{MemoryBytes: 700}
		}
		tc.create(1, 1, big)
		f.settle(synctest.Wait)
		tc.create(2, 1, big)
		f.settle(synctest.Wait)
		tc.wantTasks(0, "of the second service running", tc.tasks(2, running))
		if p := tc.tasks(2, wanted); len(p) != 1 || p[0].Reason != "no suitable node among 1 (1 has less than 700B of memory free)" {
			t.Errorf("pending tasks %+v, want one for lack of memory", p)
		}
		tc.scale(1, 0)
		f.settle(synctest.Wait)
		tc.wantTasks(1, "of the second service running", tc.tasks(2, running))
	})
}

func TestRemovedServiceReleasesItsName(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 3, nil)
		f.settle(synctest.Wait)
		f.up[2] = false // a node that is down does not delay it
		tc.setNodeState(2, modelv1.NodeState_NODE_STATE_DOWN)
		f.settle(synctest.Wait)
		tc.edit(1, nil, func(s *modelv1.Service) { s.Removing = true })
		f.settle(synctest.Wait)
		snap := tc.store.Snapshot()
		if snap.Service(serviceID(1)) != nil || snap.Claim(store.ClaimServiceName, "svc1") != nil || snap.CountTasks() != 0 {
			t.Errorf("after the removal: service %v, claim %v, %d tasks; want none", snap.Service(serviceID(1)), snap.Claim(store.ClaimServiceName, "svc1"), snap.CountTasks())
		}
	})
}

func TestGlobalServiceFollowsNodeChanges(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 0, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		})
		f.settle(synctest.Wait)
		tc.wantTasks(2, "running", tc.tasks(1, running))
		tc.node(2, nil)
		f.up[2] = true
		f.settle(synctest.Wait)
		tc.wantTasks(3, "running with the new node", tc.tasks(1, running))
		f.up[0] = false
		tc.setNodeState(0, modelv1.NodeState_NODE_STATE_DOWN)
		tc.node(1, func(n *modelv1.Node) { n.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN })
		f.settle(synctest.Wait)
		tc.wantTasks(1, "kept on the node that is down", tc.tasks(1, onNode(0, running)))
		tc.wantTasks(0, "running on the drained node", tc.tasks(1, onNode(1, running)))
		tc.wantTasks(1, "running on the third node", tc.tasks(1, onNode(2, running)))
		f.up[0] = true
		tc.setNodeState(0, modelv1.NodeState_NODE_STATE_READY)
		f.settle(synctest.Wait)
		tc.wantTasks(2, "running with the returned node", tc.tasks(1, running))
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		tc.settleUpdate(f)
		tc.wantTasks(2, "of the new revision", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Revision == 2 }))
	})
}

func TestNodeWithFailuresIsAvoided(t *testing.T) {
	t.Parallel()
	for _, history := range []int64{0, 1} { // 0 is the default
		t.Run(fmt.Sprint("task history ", history), func(t *testing.T) {
			runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				cluster := proto.CloneOf(tc.store.Snapshot().Cluster())
				cluster.Spec = &modelv1.ClusterSpec{TaskHistory: history}
				tc.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: cluster}})
				tc.create(9, 4, nil)
				f.settle(synctest.Wait)
				tc.node(2, nil)
				f.up[2] = true // has the fewest tasks, and every task fails there
				f.crash = func(t *store.Task) bool { return t.Node == nodeID(2) }
				tc.create(1, 1, nil)
				for range 12 {
					f.settle(synctest.Wait)
					time.Sleep(6 * time.Second)
				}
				tc.wantTasks(1, "running on a node without failures", tc.tasks(1, running))
			})
		})
	}
}
