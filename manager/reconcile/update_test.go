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

// passProof lets the monitoring time pass if the update of service 1 has no proof yet, and reports whether it did.
func (tc *testCluster) passProof() bool {
	if tc.store.Snapshot().Service(serviceID(1)).GetUpdate().GetProvenAt() != 0 {
		return false
	}
	time.Sleep(5 * time.Second)
	return true
}

// settleUpdate settles the update of service 1, including its last task, which waits for the proof.
func (tc *testCluster) settleUpdate(f *fakeAgents) {
	f.settle(synctest.Wait)
	tc.passProof()
	f.settle(synctest.Wait)
}

func TestRollingUpdateStopsOneTaskAtATime(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 4, nil)
		f.settle(synctest.Wait)
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		fewest := 4
		for range 200 {
			synctest.Wait()
			fewest = min(fewest, len(tc.tasks(1, running)))
			if !f.step() && !tc.passProof() {
				break
			}
		}
		if fewest != 3 {
			t.Errorf("minimum of running tasks %d, want 3", fewest)
		}
		tc.wantTasks(4, "of the new revision", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Revision == 2 }))
		if s := tc.store.Snapshot().Service(serviceID(1)); s.GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_UPDATING {
			t.Errorf("update %v before the last task was monitored, want it in progress", s.GetUpdate())
		}
		time.Sleep(6 * time.Second)
		synctest.Wait()
		s := tc.store.Snapshot().Service(serviceID(1))
		if s.GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_COMPLETED || s.GetCurrent() != 2 || s.GetPrevious() != 1 {
			t.Errorf("service after the update: %v, want it completed at revision 2", s)
		}
	})
}

func TestStartFirstKeepsAllReplicasRunning(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 3, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Update.Order = modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST
		})
		f.settle(synctest.Wait)
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		for range 200 {
			synctest.Wait()
			if n := len(tc.tasks(1, running)); n < 3 {
				t.Fatalf("%d tasks running, want at least 3", n)
			}
			if !f.step() && !tc.passProof() {
				break
			}
		}
		tc.wantTasks(3, "of the new revision", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Revision == 2 }))
		tc.wantTasks(3, "running in total", tc.tasks(1, running))
	})
}

// TestMonitoredUpdateStopsAfterFirstFailure checks that, with the default
// settings of a new service, an update monitors each new task before it replaces the
// next.
func TestMonitoredUpdateStopsAfterFirstFailure(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 6, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Update.Wait = modelv1.UpdateWait_UPDATE_WAIT_MONITORED
		})
		f.settle(synctest.Wait)
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		for range 30 {
			f.settle(synctest.Wait)
			time.Sleep(2 * time.Second)
			for _, task := range tc.tasks(1, running) {
				if task.Revision == 2 {
					tc.report(task, taskstate.Failed)
				}
			}
		}
		tc.wantTasks(5, "of the old revision", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Revision == 1 }))
		if s := tc.store.Snapshot().Service(serviceID(1)); s.GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_PAUSED {
			t.Errorf("update %v, want paused", s.GetUpdate())
		}
	})
}

// TestALongMonitoringPeriodEndsAlthoughTheNewTasksKeepFailing: a slot makes more attempts in that time than its history keeps.
func TestALongMonitoringPeriodEndsAlthoughTheNewTasksKeepFailing(t *testing.T) {
	for name, change := range map[string]func(*modelv1.UpdateConfig){
		"a monitoring period of 40 s": func(c *modelv1.UpdateConfig) {
			c.Monitor, c.Wait = int64(40*time.Second), modelv1.UpdateWait_UPDATE_WAIT_MONITORED
		},
		"a delay of 40 s": func(c *modelv1.UpdateConfig) { c.Delay = int64(40 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.create(1, 5, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
					s.Spec.Restart = &modelv1.RestartPolicy{Delay: int64(time.Second)}
					s.Spec.Update.MaxFailureRatio, s.Spec.Update.FailureAction = 0.25, modelv1.FailureAction_FAILURE_ACTION_ROLLBACK
					change(s.Spec.Update)
				})
				f.settle(synctest.Wait)
				f.crash = func(t *store.Task) bool { return t.Revision == 2 }
				tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
				state := func() modelv1.UpdateState { return tc.store.Snapshot().Service(serviceID(1)).GetUpdate().GetState() }
				began := time.Now()
				for state() == modelv1.UpdateState_UPDATE_STATE_UPDATING && time.Since(began) < 3*time.Minute {
					f.settle(synctest.Wait)
					time.Sleep(time.Second)
				}
				if took := time.Since(began); took < 40*time.Second || took > 45*time.Second {
					t.Errorf("the update is %v after %v, want it rolled back after 40 s, when the second slot fails", state(), took)
				}
			})
		})
	}
}

func TestFailedUpdateIsRolledBack(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 3, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Update.FailureAction = modelv1.FailureAction_FAILURE_ACTION_ROLLBACK
		})
		f.settle(synctest.Wait)
		f.crash = func(t *store.Task) bool { return t.Revision == 2 }
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		f.settle(synctest.Wait)
		time.Sleep(10 * time.Second)
		f.settle(synctest.Wait)
		tc.wantTasks(3, "of the old revision", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Revision == 1 }))
		tc.wantTasks(1, "of the new revision", tc.tasks(1, func(t *store.Task) bool { return t.Revision == 2 }))
		s := tc.store.Snapshot().Service(serviceID(1))
		if s.GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED || s.GetTarget() != 1 || s.GetCurrent() != 1 {
			t.Errorf("service after the rollback: %v, want it completed at revision 1", s)
		}
	})
}

func TestFailedUpdateIsPaused(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 3, nil)
		f.settle(synctest.Wait)
		f.crash = func(t *store.Task) bool { return t.Revision == 2 }
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		for range 5 {
			f.settle(synctest.Wait)
			time.Sleep(10 * time.Second)
		}
		tc.wantTasks(2, "of the old revision", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Revision == 1 }))
		if s := tc.store.Snapshot().Service(serviceID(1)); s.GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_PAUSED {
			t.Errorf("update %v, want paused", s.GetUpdate())
		}
		f.crash = nil
		tc.edit(1, &modelv1.TaskTemplate{Force: 2}, nil)
		for range 5 {
			f.settle(synctest.Wait)
			time.Sleep(10 * time.Second)
		}
		tc.wantTasks(3, "of the third revision", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Revision == 3 }))
		var kept []uint64
		for r := range tc.store.Snapshot().Revisions(serviceID(1)) {
			kept = append(kept, r.GetNumber())
		}
		if len(kept) != 3 { // revision 1 is the previous one, 3 the current one, and the task history refers to 2
			t.Errorf("revisions %v, want 1, 2 and 3", kept)
		}
	})
}

// Every node already has its maximum of replicas, so the new task fits only on the node
// of the old one.
func TestStartFirstWithMaxReplicasPerNode(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		place := &modelv1.Placement{MaxReplicasPerNode: 2}
		tc.create(1, 6, func(s *modelv1.Service, tmpl *modelv1.TaskTemplate) {
			s.Spec.Update.Order = modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST
			s.Spec.Update.Parallelism = 0
			tmpl.Placement = place
		})
		f.settle(synctest.Wait)
		tc.edit(1, &modelv1.TaskTemplate{Force: 1, Placement: place}, nil)
		f.settle(synctest.Wait)
		tc.wantTasks(6, "of the new revision", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Revision == 2 }))
		tc.wantTasks(6, "running in total", tc.tasks(1, running))
		for n := range 3 {
			tc.wantTasks(2, "on each node", tc.tasks(1, onNode(n, running)))
		}

		tc.scale(1, 7)
		f.settle(synctest.Wait)
		tc.wantTasks(6, "running after scaling to 7", tc.tasks(1, running))
		waits := tc.tasks(1, func(t *store.Task) bool { return t.Node.IsZero() })
		if len(waits) != 1 || waits[0].Reason != "no suitable node among 3 (3 have the maximum of 2 replicas)" {
			t.Errorf("%d pending tasks: %+v, want one for the limit per node", len(waits), waits)
		}
	})
}

// TestAGlobalServiceLeavesANodeForANewConstraintButNotForANewSession has nodes without an address of their own.
func TestAGlobalServiceLeavesANodeForANewConstraintButNotForANewSession(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		connect := func(n int, from string) {
			status := &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, ObservedAddress: from}
			tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(n).Bytes(), Status: status}}})
		}
		update := func(constraint string) {
			tc.edit(1, &modelv1.TaskTemplate{Placement: &modelv1.Placement{Constraints: []string{constraint}}}, nil)
			f.settleFor(time.Minute)
		}
		connect(0, "10.1.0.1:40000")
		connect(1, "10.1.0.2:40000")
		connect(2, "10.2.0.1:40000")
		tc.create(1, 0, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		})
		f.settle(synctest.Wait)
		tc.wantTasks(3, "running", tc.tasks(1, running))

		update("node.ip==10.1.0.0/16")
		tc.wantTasks(2, "running after the update", tc.tasks(1, running))
		tc.wantTasks(0, "running on the excluded node", tc.tasks(1, onNode(2, running)))

		connect(1, "192.0.2.1:40000")
		update("node.ip == 10.1.0.0/16")
		tc.wantTasks(1, "running on the node with a new session", tc.tasks(1, onNode(1, running)))
	})
}
