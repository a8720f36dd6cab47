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

// withoutRegistry runs the agents for d. They reject the tasks of service 1 that need the registry.
func (f *fakeAgents) withoutRegistry(d time.Duration, needsRegistry func(*store.Task) bool) {
	f.hang = needsRegistry
	for range d / time.Second {
		time.Sleep(time.Second)
		f.settle(synctest.Wait)
		for _, t := range f.w.tasks(1, func(t *store.Task) bool { return t.Observed == taskstate.Preparing }) {
			status := &modelv1.TaskStatus{State: taskstate.Rejected, Error: "no such host", RegistryUnreachable: true}
			f.w.write(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: t.ID.Bytes(), Node: t.Node.Bytes(), Status: status}}})
		}
	}
	f.hang = nil
}

func ofRevision(number uint64) func(*store.Task) bool {
	return func(t *store.Task) bool { return t.Revision == number }
}

func TestAJobWithLimitedAttemptsCompletesAfterAnOutageOfTheRegistry(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createJob(&modelv1.ReplicatedJob{Completions: 1, MaxConcurrent: 1}, nil)
		tc.edit(1, nil, func(s *modelv1.Service) { s.Spec.Restart.MaxAttempts = 2 })
		f.withoutRegistry(10*time.Minute, anyTask)
		f.complete = anyTask
		f.settleFor(time.Minute)
		if got := tc.runs()[0].GetState(); got != modelv1.JobRunState_JOB_RUN_STATE_COMPLETED {
			t.Errorf("the run is %v, want it completed", got)
		}
	})
}

func TestAScheduledJobRunsAgainAfterTheNameOfItsRegistryIsCorrected(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		f.complete = anyTask
		tc.createJob(&modelv1.ReplicatedJob{Completions: 1, MaxConcurrent: 1}, &modelv1.Schedule{Cron: "*/10 * * * *"})
		f.withoutRegistry(15*time.Minute, ofRevision(1))
		tc.edit(1, reserving(0), nil)
		f.withoutRegistry(time.Hour, ofRevision(1))
		if len(tc.tasks(1, completedTask)) == 0 {
			t.Errorf("after six scheduled times the runs are %v, want a completed one", tc.runs())
		}
	})
}

func TestAnUpdatePausesIfItsRegistryNeverAnswers(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Restart.MaxAttempts, s.Spec.Update.FailureAction = 2, modelv1.FailureAction_FAILURE_ACTION_PAUSE
		})
		f.settleFor(time.Minute)
		tc.edit(1, reserving(0), nil)
		f.withoutRegistry(time.Hour, ofRevision(2))
		if got := tc.store.Snapshot().Service(serviceID(1)).GetUpdate().GetState(); got != modelv1.UpdateState_UPDATE_STATE_PAUSED {
			t.Errorf("after an hour the update is %v, want it paused", got)
		}
	})
}

func TestASlotIsWithItsDataAfterAnOutageOfTheRegistry(t *testing.T) {
	t.Parallel()
	for outage := 15 * time.Second; outage <= 50*time.Second; outage += 5 * time.Second {
		t.Run(outage.String(), func(t *testing.T) {
			runDataCluster(t, nil, func(c *dataCluster) {
				c.edit(1, nil, func(s *modelv1.Service) { s.Spec.Update.FailureAction = modelv1.FailureAction_FAILURE_ACTION_CONTINUE })
				c.update(modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST)
				c.agents.withoutRegistry(outage, anyTask)
				c.wantOn(2)
			})
		})
	}
}

func TestAnUpdateDuringAnOutageOfTheRegistryLeavesASlotAllItsAttempts(t *testing.T) {
	t.Parallel()
	for _, outage := range []time.Duration{8 * time.Second, 10 * time.Minute} {
		t.Run(outage.String(), func(t *testing.T) {
			runDataCluster(t, nil, func(c *dataCluster) {
				c.edit(1, nil, func(s *modelv1.Service) {
					s.Spec.Restart.MaxAttempts, s.Spec.Update.FailureAction = 2, modelv1.FailureAction_FAILURE_ACTION_CONTINUE
				})
				c.update(modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST)
				c.agents.withoutRegistry(outage, ofRevision(2))
				c.wantOn(2)
				for range 2 {
					c.crash()
					c.wantOn(2)
				}
			})
		})
	}
}

// The command that waits for the run ends when this count reaches the limit of attempts.
func TestASlotCountsAllRetriesForItsRegistryDespiteALongDelay(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createJob(&modelv1.ReplicatedJob{Completions: 1, MaxConcurrent: 1}, nil)
		tc.edit(1, nil, func(s *modelv1.Service) { s.Spec.Restart.Delay = int64(2 * time.Minute) })
		f.withoutRegistry(11*time.Minute, anyTask)
		var most uint32
		for _, task := range tc.tasks(1, anyTask) {
			var count uint32
			for _, failures := range task.Memory.GetFailures() {
				count += failures.GetCount()
			}
			most = max(most, count)
		}
		if most != 5 {
			t.Errorf("the slot has counted %d retries, want 5", most)
		}
	})
}
