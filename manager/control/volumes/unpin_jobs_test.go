package volumes_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withJob runs f in a swarm at level 5, with the request for a job db that mounts the volume data.
func withJob(t *testing.T, f func(searchWorld, *controlv1.CreateServiceRequest)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, nil)
		w.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Fifth}}})
		job := plainService("data", 1)
		job.Spec.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}
		f(w, job)
	})
}

func (w searchWorld) mountVolume(name string) {
	w.change(func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Mounts[0].Source = name })
}

func (w searchWorld) loseData() {
	w.Helper()
	w.wantPlaces("dev03*")
	w.MarkDown(3, w.Snapshot().Now().UnixNano())
	w.unpin()
	w.wantPlaces("pending")
}

func TestAJobKeepsItsOldRunWaitingWhenItGetsAnotherVolume(t *testing.T) {
	withJob(t, func(w searchWorld, job *controlv1.CreateServiceRequest) {
		w.pin("data")
		job.Spec.Schedule = &modelv1.Schedule{Cron: "0 3 * * *"}
		w.Create(job)
		w.restart()
		w.loseData()
		w.mountVolume("restored")
		for task := range w.Snapshot().Tasks() {
			source := w.Snapshot().Revision(task.Service, task.Revision).GetTemplate().GetContainer().GetMounts()[0].GetSource()
			if task.Desired <= taskstate.Complete && !task.Node.IsZero() && source == "data" {
				w.Errorf("a task is %v on node %d with a new ordinary volume data", task.Observed, task.Node[15])
			}
		}
	})
}

func TestAJobWaitsAgainAfterAChangeOfItsMountIsUndone(t *testing.T) {
	withJob(t, func(w searchWorld, job *controlv1.CreateServiceRequest) {
		w.pin("data")
		w.Create(job)
		w.loseData()
		w.mountVolume("other")
		w.mountVolume("data")
		w.wantPlaces("pending")
	})
}

// The assignment leaves out a pin that has ended, so the node does not check the data.
func TestAJobDoesNotStartATaskThatWasPlacedBeforeTheUnpin(t *testing.T) {
	withJob(t, func(w searchWorld, job *controlv1.CreateServiceRequest) {
		w.pin("data")
		w.Create(job)
		w.Settle(swarmtest.Ends(taskstate.Assigned, ""))
		w.unpin()
		w.wantPlaces("pending")
	})
}

func TestAJobThatWaitsBetweenItsRunsIsNamedUntilItContinues(t *testing.T) {
	withJob(t, func(w searchWorld, job *controlv1.CreateServiceRequest) {
		w.pin("data")
		w.Create(pinnedService("postgres", "data"))
		job.Spec.Schedule = &modelv1.Schedule{Cron: "0 3 * * *"}
		w.Create(job)
		w.Settle(nil)
		if got, want := w.unpin(), "restore missing data first, then undo this"; !strings.Contains(got, want) {
			w.Errorf("unpin warns %q, want %q", got, want)
		}
		w.wantFinding("its next run will wait", "ctl volume create --opt pin=true data")
		for _, want := range []bool{true, false} {
			resp, err := w.CreateVolume(w.Ctx(), &controlv1.CreateVolumeRequest{RequestId: newRequestID(), Name: "data", Node: "dev02", Options: map[string]string{"pin": "true"}})
			if got := strings.Join(resp.GetWarnings(), "\n"); err != nil || strings.Contains(got, "service db continue with the files on node dev02") != want {
				w.Errorf("the pin warns %q, %v; want the job in it: %v", got, err, want)
			}
		}
	})
}

func TestOnlyANewJobThatCanRestoreGetsAnUnpinnedVolume(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		schedule *modelv1.Schedule
		readOnly bool
		want     string
	}{
		"restore":   {want: "dev01"},
		"read-only": {readOnly: true, want: "pending"},
		"scheduled": {schedule: &modelv1.Schedule{Cron: "0 3 * * *"}, want: "pending"},
	} {
		t.Run(name, func(t *testing.T) {
			withJob(t, func(w searchWorld, job *controlv1.CreateServiceRequest) {
				w.pin("data")
				w.unpin()
				job.Spec.Schedule, job.Template.Container.Mounts[0].ReadOnly = tt.schedule, tt.readOnly
				w.Create(job)
				w.restart()
				w.wantPlaces(tt.want)
			})
		})
	}
}

func TestNoJobWaitsForAPinThatNeverHadData(t *testing.T) {
	withJob(t, func(w searchWorld, job *controlv1.CreateServiceRequest) {
		job.Template.Container.Mounts[0].VolumeOptions = map[string]string{"pin": "true"}
		w.Create(job)
		w.Settle(swarmtest.Ends(taskstate.Rejected, "no such image"))
		if got := w.unpin(); strings.Contains(got, "wait") || w.Snapshot().HasUnpinned() {
			w.Errorf("unpin warns %q, and marks the name: %v; want no wait", got, w.Snapshot().HasUnpinned())
		}
	})
}
