package reconcile

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAFailedUpdateDoesNotRepeatAProgramThatHasCompleted(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		f.complete = anyTask
		tc.create(1, 1, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Restart.Condition = modelv1.RestartCondition_RESTART_CONDITION_NONE
		})
		f.settleFor(time.Minute)
		f.hang = ofRevision(2)
		tc.edit(1, reserving(0), nil)
		f.settle(synctest.Wait)
		next := tc.tasks(1, ofRevision(2))[0]
		tc.report(next, taskstate.Ready)
		synctest.Wait()
		tc.report(next, taskstate.Rejected) // at the start
		f.settleFor(time.Minute)
		tc.wantTasks(1, "of revision 1", tc.tasks(1, ofRevision(1)))
	})
}

func TestAPausedRollbackDoesNotReturnToTheRevisionThatCrashes(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Update.FailureAction = modelv1.FailureAction_FAILURE_ACTION_ROLLBACK
		})
		f.settleFor(time.Minute)
		f.crash = ofRevision(2)
		tc.edit(1, reserving(0), nil)
		f.withoutRegistry(10*time.Second, ofRevision(1))
		f.settleFor(10 * time.Minute)
		tc.wantTasks(1, "running revision 1", tc.tasks(1, runsRevision(1)))
		tc.wantTasks(0, "of revision 2 that should run", tc.tasks(1, func(t *store.Task) bool { return t.Revision == 2 && t.Desired <= taskstate.Running }))
	})
}
