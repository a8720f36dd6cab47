package reconcile

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// createJob creates service 1 as a job, a global one if job is nil. Without a schedule, its first run starts.
func (tc *testCluster) createJob(job *modelv1.ReplicatedJob, schedule *modelv1.Schedule) {
	tc.create(1, 0, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
		s.Spec.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: job}
		if job == nil {
			s.Spec.Mode = &modelv1.ServiceSpec_GlobalJob{GlobalJob: &modelv1.GlobalJob{}}
		}
		s.Spec.Schedule, s.Spec.Update = schedule, nil
		s.Spec.Restart.Condition = modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE
		s.Target = 1
		if schedule == nil {
			orchestrate.StartRun(s, 0, time.Now().UnixNano())
		}
	})
}

func (tc *testCluster) runs() []*modelv1.JobRun {
	return tc.store.Snapshot().Service(serviceID(1)).GetJob().GetRuns()
}

// completedTask reports whether t has completed and no manager has stopped it.
func completedTask(t *store.Task) bool {
	return t.Observed == taskstate.Complete && t.Desired == taskstate.Running
}

// TestAJobSurvivesTheDeathOfANode kills the node of one of two running tasks. Each slot completes
// once, and never more than two tasks run.
func TestAJobSurvivesTheDeathOfANode(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		finish := false
		f.complete = func(*store.Task) bool { return finish }
		tc.createJob(&modelv1.ReplicatedJob{Completions: 10, MaxConcurrent: 2}, nil)
		f.settle(synctest.Wait)
		first := tc.tasks(1, running)
		tc.wantTasks(2, "running", first)
		dead := int(first[0].Node[15])
		f.up[dead] = false
		tc.setNodeState(dead, modelv1.NodeState_NODE_STATE_DOWN)
		f.settle(synctest.Wait)
		tc.wantTasks(2, "running on the other nodes", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Node != nodeID(dead) }))
		finish = true
		f.settle(synctest.Wait)
		done := tc.tasks(1, completedTask)
		tc.wantTasks(10, "completed", done)
		for i, task := range done {
			if task.Slot != uint64(i+1) {
				t.Errorf("task %d completed in slot %d, want %d", i, task.Slot, i+1)
			}
		}
		if runs := tc.runs(); len(runs) != 1 || runs[0].GetState() != modelv1.JobRunState_JOB_RUN_STATE_COMPLETED {
			t.Errorf("runs: %v, want one that completed", runs)
		}
	})
}

func TestAGlobalJobDoesNotWaitForAPendingNode(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		f.complete = func(*store.Task) bool { return true }
		tc.node(2, func(n *modelv1.Node) { n.Membership = modelv1.Membership_MEMBERSHIP_PENDING })
		tc.createJob(nil, nil)
		f.settle(synctest.Wait)
		tc.wantTasks(2, "completed", tc.tasks(1, completedTask))
		if runs := tc.runs(); len(runs) != 1 || runs[0].GetState() != modelv1.JobRunState_JOB_RUN_STATE_COMPLETED {
			t.Errorf("runs: %v, want one that completed", runs)
		}
	})
}

// TestAScheduleSurvivesChangesOfLeader runs a job every ten minutes for a day. The leader changes
// every seven minutes, which also hits the scheduled times.
func TestAScheduleSurvivesChangesOfLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		tc.node(0, nil)
		f := newFakeAgents(tc, 1, nil)
		f.complete = func(*store.Task) bool { return true }
		begin := time.Now()
		tc.createJob(&modelv1.ReplicatedJob{Completions: 1}, &modelv1.Schedule{Cron: "*/10 * * * *", Keep: 100})
		for time.Since(begin) < 16*time.Hour {
			stop := tc.start()
			for range 7 {
				time.Sleep(time.Minute)
				f.settle(synctest.Wait)
			}
			stop()
		}
		runs := tc.runs()
		if len(runs) != 96 {
			t.Errorf("%d runs in 16 hours, want 96", len(runs))
		}
		for i, r := range runs {
			if want := begin.Truncate(time.Hour).Add(time.Duration(i+1) * 10 * time.Minute); r.GetScheduledAt() != want.UnixNano() || r.GetLate() {
				t.Errorf("run %d belongs to %v, late %v; want %v and no delay", r.GetNumber(), time.Unix(0, r.GetScheduledAt()), r.GetLate(), want)
			}
		}
		tc.wantTasks(len(runs), "completed, one for each run", tc.tasks(1, completedTask))
	})
}

// TestAMissedRunStartsOnceAfterAPowerFailure: no leader ran for three days. Two leaders then follow
// each other quickly.
func TestAMissedRunStartsOnceAfterAPowerFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		tc.node(0, nil)
		f := newFakeAgents(tc, 1, nil)
		f.complete = func(*store.Task) bool { return true }
		tc.createJob(&modelv1.ReplicatedJob{Completions: 1}, &modelv1.Schedule{Cron: "0 3 * * *", Timezone: "Europe/Berlin"})
		time.Sleep(3 * 24 * time.Hour)
		for range 2 {
			stop := tc.start()
			f.settle(synctest.Wait)
			stop()
		}
		runs := tc.runs()
		if len(runs) != 1 || !runs[0].GetLate() {
			t.Errorf("runs after the power failure: %v, want one that is late", runs)
		}
		tc.start()
		time.Sleep(24 * time.Hour)
		f.settle(synctest.Wait)
		if runs = tc.runs(); len(runs) != 2 || runs[1].GetLate() {
			t.Errorf("runs a day later: %v, want a second one in time", runs)
		}
		tc.wantTasks(2, "completed", tc.tasks(1, completedTask))
	})
}

// TestAnUnansweredStartIsNotRepeated: the entry that starts a run is applied, but the leader gets
// an error for it.
func TestAnUnansweredStartIsNotRepeated(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createJob(&modelv1.ReplicatedJob{Completions: 1}, &modelv1.Schedule{Cron: "0 * * * *"})
		synctest.Wait()
		tc.mu.Lock()
		tc.before = func() error { return errResponseLost }
		tc.mu.Unlock()
		time.Sleep(time.Hour + time.Minute) // the loop pauses after each error
		f.settle(synctest.Wait)
		if runs := tc.runs(); len(runs) != 1 {
			t.Errorf("%d runs, want 1", len(runs))
		}
		tc.wantTasks(1, "running", tc.tasks(1, running))
	})
}
