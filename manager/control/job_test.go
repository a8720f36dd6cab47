package control

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAJobHasNoUpdatePolicy(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	req := swarmtest.Backup(nil)
	req.Spec.Restart = &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ANY}
	w.Create(req)
	spec := w.View("backup").GetService().GetSpec()
	if spec.GetUpdate() != nil || spec.GetRollback() != nil || spec.GetRestart().GetCondition() != modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE {
		t.Errorf("policies of a job: update %v, rollback %v, restart %v; want only restart on failure", spec.GetUpdate(), spec.GetRollback(), spec.GetRestart())
	}
}

func TestInvalidJobsAreRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for want, change := range map[string]func(*modelv1.ServiceSpec){
		"update config: the tasks of a job are not updated":    func(s *modelv1.ServiceSpec) { s.Update = &modelv1.UpdateConfig{} },
		"rollback config: a job has no updates":                func(s *modelv1.ServiceSpec) { s.Rollback = &modelv1.UpdateConfig{} },
		"schedule: only a job runs at certain times":           func(s *modelv1.ServiceSpec) { s.Mode = nil },
		`schedule: "0 25 * * *"`:                               func(s *modelv1.ServiceSpec) { s.Schedule.Cron = "0 25 * * *" },
		`time zone "posix/UTC": the managers can have`:         func(s *modelv1.ServiceSpec) { s.Schedule.Timezone = "posix/UTC" },
		"schedule overlap: want skip, queue or replace":        func(s *modelv1.ServiceSpec) { s.Schedule.Overlap = 9 },
		"schedule deadline -1ns: want 0 to a year":             func(s *modelv1.ServiceSpec) { s.Schedule.Deadline = -1 },
		"schedule keep 101: at most 100 runs":                  func(s *modelv1.ServiceSpec) { s.Schedule.Keep = 101 },
		"max concurrent 100001: at most 100000":                func(s *modelv1.ServiceSpec) { s.GetReplicatedJob().MaxConcurrent = 100_001 },
		"max replicas per node: a global service has one task": func(s *modelv1.ServiceSpec) { s.Mode = &modelv1.ServiceSpec_GlobalJob{GlobalJob: &modelv1.GlobalJob{}} },
	} {
		req := swarmtest.Backup(swarmtest.Nightly())
		req.Template.Placement = &modelv1.Placement{MaxReplicasPerNode: 1}
		change(req.Spec)
		if _, err := w.CreateService(w.Ctx(), req); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want InvalidArgument with %q", err, want)
		}
	}
}

func TestAStoredScheduleKeepsATimeZoneThatNewOnesCannotHave(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(swarmtest.Backup(swarmtest.Nightly()))
	w.StoreTimezone("backup", "posix/Europe/Berlin")
	if err := w.Update("backup", func(q *controlv1.UpdateServiceRequest) { q.Spec.Schedule.Cron = "@daily" }); err != nil || w.View("backup").GetNextRun() == 0 {
		t.Errorf("update with the stored zone: %v, next run %d; want one", err, w.View("backup").GetNextRun())
	}
	err := w.Update("backup", func(q *controlv1.UpdateServiceRequest) { q.Spec.Schedule.Timezone = "right/UTC" })
	if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "the managers can have different ones") {
		t.Errorf("update to another such zone: %v, want a refusal", err)
	}
}

// TestWhatStartsARun: without a schedule, each new template starts one, and with a schedule only a
// forced update.
func TestWhatStartsARun(t *testing.T) {
	t.Parallel()
	label := func(q *controlv1.UpdateServiceRequest) { q.Spec.Labels = map[string]string{"a": "b"} }
	image := func(q *controlv1.UpdateServiceRequest) { q.Template.Container.Image = "busybox" }
	force := func(q *controlv1.UpdateServiceRequest) { q.Template.Force++ }
	for _, tt := range []struct {
		name     string
		schedule *modelv1.Schedule
		want     [4]int // runs after creation and after each change
	}{
		{"without a schedule", nil, [4]int{1, 1, 2, 3}},
		{"with a schedule", swarmtest.Nightly(), [4]int{0, 0, 0, 1}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, 1)
			w.Create(swarmtest.Backup(tt.schedule))
			for i, change := range []func(*controlv1.UpdateServiceRequest){nil, label, image, force} {
				if change != nil {
					if err := w.Update("backup", change); err != nil {
						t.Fatal(err)
					}
				}
				svc := w.View("backup").GetService()
				if got := len(svc.GetJob().GetRuns()); got != tt.want[i] {
					t.Errorf("%d runs after change %d, want %d", got, i, tt.want[i])
				}
				if svc.GetCurrent() != svc.GetTarget() || svc.GetPrevious() != 0 || svc.GetUpdate() != nil {
					t.Errorf("a job has a rolling update: current %d, previous %d, target %d, %v", svc.GetCurrent(), svc.GetPrevious(), svc.GetTarget(), svc.GetUpdate())
				}
			}
		})
	}
}

// TestANewScheduleCountsFromNow: times before the change must not start a late run.
func TestANewScheduleCountsFromNow(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(swarmtest.Backup(swarmtest.Nightly()))
	first := w.View("backup")
	if err := w.Update("backup", func(q *controlv1.UpdateServiceRequest) { q.Spec.Schedule.Keep = 3 }); err != nil {
		t.Fatal(err)
	}
	if got, want := w.View("backup").GetService().GetJob().GetScheduledUntil(), first.GetService().GetJob().GetScheduledUntil(); got != want || got == 0 {
		t.Errorf("schedule counts from %d after another setting changed, want %d as before", got, want)
	}
	if err := w.Update("backup", func(q *controlv1.UpdateServiceRequest) { q.Spec.Schedule.Cron = "* * * * *" }); err != nil {
		t.Fatal(err)
	}
	v := w.View("backup")
	if until := v.GetService().GetJob().GetScheduledUntil(); until <= first.GetService().GetJob().GetScheduledUntil() {
		t.Errorf("schedule counts from %d after its times changed, want later than before", until)
	}
	if in := time.Until(time.Unix(0, v.GetNextRun())); in > time.Minute {
		t.Errorf("next run in %v, want at most a minute", in)
	}
}

func TestAJobShowsItsCompletions(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	x := w.Create(swarmtest.Backup(nil))
	for n, state := range []modelv1.TaskState{taskstate.Complete, taskstate.Running} {
		task := num(byte(100 + n)).Bytes()
		w.Do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: task, Service: x.Bytes(), Revision: 1, Slot: uint64(n + 1), Run: 1, Node: num(1).Bytes(), Desired: taskstate.Running}}},
			&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: task, Node: num(1).Bytes(), Status: &modelv1.TaskStatus{State: state}}}})
	}
	v := w.View("backup")
	if got, want := [4]uint64{v.GetRunning(), v.GetDesired(), v.GetCompleted(), v.GetCompletions()}, [4]uint64{1, 2, 1, 3}; got != want {
		t.Errorf("running, desired, completed and completions = %v, want %v", got, want)
	}
	list, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{})
	var desired []modelv1.TaskState
	for _, v := range list.GetTasks() {
		desired = append(desired, v.GetTask().GetDesired())
	}
	if want := []modelv1.TaskState{taskstate.Complete, taskstate.Running}; err != nil || !slices.Equal(desired, want) {
		t.Errorf("desired states %v, %v, want %v", desired, err, want)
	}
	if err := w.Update("backup", func(q *controlv1.UpdateServiceRequest) { q.Spec.Mode = nil }); !errdefs.IsNotImplemented(err) {
		t.Errorf("a job becomes a replicated service: got error %v, want NotImplemented", err)
	}
}
