package reconcile

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// byDefault gives a service the wait mode that the managers choose for a new one.
func byDefault(s *modelv1.Service, _ *modelv1.TaskTemplate) {
	s.Spec.Update.Wait = modelv1.UpdateWait_UPDATE_WAIT_MONITORED
}

// timeUntil lets the agents act until done is true, and returns the time in whole seconds.
func (f *fakeAgents) timeUntil(done func() bool) time.Duration {
	began := time.Now()
	for f.settle(synctest.Wait); !done() && time.Since(began) < time.Hour; f.settle(synctest.Wait) {
		time.Sleep(time.Second / 10)
	}
	return time.Since(began).Round(time.Second)
}

func (tc *testCluster) updateState() modelv1.UpdateState {
	return tc.store.Snapshot().Service(serviceID(1)).GetUpdate().GetState()
}

func TestOnlyTheFirstStepWaitsForTheMonitoringUnlessTheServiceNeedsMore(t *testing.T) {
	for _, tt := range []struct {
		name          string
		change        func(*modelv1.ServiceSpec, *modelv1.ContainerSpec)
		update, drain time.Duration
	}{
		{"default settings", func(*modelv1.ServiceSpec, *modelv1.ContainerSpec) {}, 10 * time.Second, 5 * time.Second},
		{"a delay", func(s *modelv1.ServiceSpec, _ *modelv1.ContainerSpec) { s.Update.Delay = int64(time.Second) }, 13 * time.Second, 5 * time.Second},
		{"an explicit time", func(s *modelv1.ServiceSpec, _ *modelv1.ContainerSpec) { s.MonitorsEachStep = true }, 25 * time.Second, 20 * time.Second},
		{"a bind mount", func(_ *modelv1.ServiceSpec, c *modelv1.ContainerSpec) {
			c.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: "/srv", Target: "/data"}}
		}, 25 * time.Second, 20 * time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.createOnFirstNode(f, 5, func(s *modelv1.Service, template *modelv1.TaskTemplate) {
					byDefault(s, template)
					tt.change(s.GetSpec(), template.GetContainer())
				})
				source := tc.tasks(1, running)[0].Node
				tc.drainFor(0, time.Hour)
				hasMoved := func(t *store.Task) bool { return running(t) && t.Node != source }
				if took := f.timeUntil(func() bool { return len(tc.tasks(1, hasMoved)) == 5 }); took != tt.drain { // the last task waits for the first
					t.Errorf("the drain took %v, want %v", took, tt.drain)
				}
				f.settleFor(time.Minute)
				next := proto.CloneOf(tc.store.Snapshot().Revision(serviceID(1), 1).GetTemplate())
				next.Force++
				tc.edit(1, next, nil)
				if took := f.timeUntil(func() bool { return tc.updateState() == modelv1.UpdateState_UPDATE_STATE_COMPLETED }); took != tt.update {
					t.Errorf("the update took %v, want %v", took, tt.update)
				}
			})
		})
	}
}

func TestTheMonitoringContinuesAfterTheProof(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 5, byDefault)
		f.settleFor(time.Minute)
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		isNew := func(t *store.Task) bool { return running(t) && t.Revision == 2 }
		f.timeUntil(func() bool { return len(tc.tasks(1, isNew)) == 5 })
		time.Sleep(3 * time.Second)
		tc.report(tc.tasks(1, func(t *store.Task) bool { return isNew(t) && t.Slot == 3 })[0], taskstate.Failed)
		f.settleFor(time.Minute)
		if got := tc.updateState(); got != modelv1.UpdateState_UPDATE_STATE_PAUSED {
			t.Errorf("the update is %v, want it paused by the third task", got)
		}
	})
}

func TestASecondRollbackTriesTheFailedRevisionInOneSlotFirst(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 4, func(s *modelv1.Service, template *modelv1.TaskTemplate) {
			byDefault(s, template)
			s.Spec.Rollback = &modelv1.UpdateConfig{Parallelism: 1, Monitor: int64(5 * time.Second), Wait: modelv1.UpdateWait_UPDATE_WAIT_RUNNING}
		})
		f.settleFor(time.Minute)
		isNew := func(t *store.Task) bool { return running(t) && t.Revision == 2 }
		crashes := func(when string) {
			f.settle(synctest.Wait)
			tasks := tc.tasks(1, isNew)
			if len(tasks) != 1 {
				t.Fatalf("%s: %d tasks of the crashing revision run, want 1", when, len(tasks))
			}
			tc.report(tasks[0], taskstate.Failed)
			f.settle(synctest.Wait)
		}
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		crashes("in the update")
		tc.rollBack()
		f.settleFor(time.Minute)
		tc.rollBack()
		crashes("in the second rollback")
		if got := tc.updateState(); got != modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED {
			t.Errorf("the rollback is %v, want it paused", got)
		}
	})
}

func TestADrainDoesNotWaitWhileTheServiceHasATaskElsewhere(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 10, byDefault)
		f.settleFor(time.Minute)
		tc.drainFor(0, time.Hour)
		if took := f.timeUntil(func() bool { return len(tc.tasks(1, onNode(1, running))) == 10 }); took != 0 {
			t.Errorf("the drain took %v, want no wait", took)
		}
	})
}

func TestADrainKeepsTheLastTaskWhileItsReplacementsCrashAfterTheyHaveTakenOver(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createOnFirstNode(f, 3, byDefault)
		tc.drainFor(0, time.Hour)
		for range 60 {
			f.settle(synctest.Wait)
			time.Sleep(2 * time.Second)
			for _, task := range tc.tasks(1, onNode(1, running)) {
				tc.report(task, taskstate.Failed)
			}
		}
		tc.wantTasks(1, "that still serves", tc.tasks(1, onNode(0, running)))
	})
}
