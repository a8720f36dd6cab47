package stack

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/cli/stack/stackspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestADeploymentRunsAScheduledJobUntilARunWithItsSettingsHasCompleted(t *testing.T) {
	t.Parallel()
	const running, completed, failed = modelv1.JobRunState_JOB_RUN_STATE_RUNNING, modelv1.JobRunState_JOB_RUN_STATE_COMPLETED, modelv1.JobRunState_JOB_RUN_STATE_FAILED
	type runs = []modelv1.JobRunState
	job := func() stackspec.Service {
		s := wanted()
		s.Spec.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}
		s.Spec.Schedule, s.Spec.Labels[stackspec.RunLabel], s.RunOnDeploy = &modelv1.Schedule{Cron: "@daily"}, "1", true
		return s
	}
	for name, tt := range map[string]struct {
		label, wantLabel string
		runs             runs
		change           func(stackspec.Service)
		starts, waits    bool
	}{
		"interrupted after the creation": {label: "1", wantLabel: "1", starts: true, waits: true},
		"completed":                      {label: "1", runs: runs{completed}, wantLabel: "1"},
		"in progress":                    {label: "2", runs: runs{completed, running}, wantLabel: "2", waits: true},
		"failed":                         {label: "2", runs: runs{completed, failed}, wantLabel: "3", starts: true, waits: true},
		"a later run has completed":      {label: "1", runs: runs{failed, completed}, wantLabel: "1"},
		"a later run has failed":         {label: "1", runs: runs{completed, failed, running}, wantLabel: "1"},
		"new key":                        {runs: runs{completed}, wantLabel: "2", starts: true, waits: true},
		"new times": {label: "2", runs: runs{failed, completed}, wantLabel: "2",
			change: func(s stackspec.Service) { s.Spec.Schedule.Cron = "@hourly" }},
		"more replicas": {label: "1", runs: runs{completed}, wantLabel: "2", starts: true, waits: true,
			change: func(s stackspec.Service) { s.Spec.GetReplicatedJob().Completions = 2 }},
		"new containers": {label: "1", runs: runs{completed, running}, wantLabel: "3", starts: true, waits: true,
			change: func(s stackspec.Service) { s.Template.Container.Tty = true }},
	} {
		s, old := job(), stored(t, job())
		if old.Service.Spec.Labels[stackspec.RunLabel] = tt.label; tt.label == "" {
			delete(old.Service.Spec.Labels, stackspec.RunLabel)
		}
		old.Service.Job = &modelv1.JobStatus{}
		for i, state := range tt.runs {
			run := &modelv1.JobRun{Number: uint64(i + 1), State: state}
			if state != running {
				run.EndedAt = 1
			}
			old.Service.Job.Runs = append(old.Service.Job.Runs, run)
		}
		if tt.change != nil {
			tt.change(s)
		}
		u, err := (&deployment{}).newUpdate(old, s)
		starts, label := u.request.GetTemplate().GetForce() == 1, u.request.GetSpec().GetLabels()[stackspec.RunLabel]
		shown := slices.ContainsFunc(u.differences, func(d difference) bool { return d.name == "run" })
		if err != nil || starts != tt.starts || shown != tt.starts || u.goal.NoRun == tt.waits || label != tt.wantLabel {
			t.Errorf("%s: starts %v, waits %v, label %q, differences %v, error %v; want %v, %v and %q", name, starts, !u.goal.NoRun, label, u.differences, err, tt.starts, tt.waits, tt.wantLabel)
		}
		if !tt.starts && tt.change == nil && len(u.differences) > 0 {
			t.Errorf("%s: got the differences %v, want none", name, u.differences)
		}
	}
}
