package volumes_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/backup"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withJob runs f in a swarm, with the request for a job db that mounts the volume data.
func withJob(t *testing.T, f func(searchWorld, *controlv1.CreateServiceRequest)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, nil)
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

func TestTheEndedRunOfAWaitingJobDoesNotKeepAnUnpinnedCopy(t *testing.T) {
	withJob(t, func(w searchWorld, job *controlv1.CreateServiceRequest) {
		w.pin("data")
		w.Create(job)
		w.Settle(swarmtest.Ends(taskstate.Complete, ""))
		w.nodes[3][0].Tasks = w.tasksOn(3)
		if len(w.nodes[3][0].GetTasks()) == 0 {
			w.Fatal("the job has not run on dev03")
		}
		w.WantRefusal(w.removeVolume("dev03/data"), errdefs.IsFailedPrecondition, "in use by service db", "--mount-rm")
		w.unpin()
		if err := w.removeVolume("dev03/data"); err != nil {
			w.Errorf("got %v, want that the copy is deleted, because the next run waits for a pin", err)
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

func TestABackupOfTheSwarmIsValidAfterAnUnpin(t *testing.T) {
	withJob(t, func(w searchWorld, _ *controlv1.CreateServiceRequest) {
		w.pin("data")
		im := &backup.Image{Store: w.DB.Store()}
		before := im.Check(w.Snapshot().Now())
		w.unpin()
		for _, problem := range im.Check(w.Snapshot().Now()) {
			if !slices.Contains(before, problem) {
				w.Errorf("new problem: %s", problem)
			}
		}
	})
}

func TestThePrintedCommandPinsNoEmptyVolumeWhileTheDataIsAway(t *testing.T) {
	withJob(t, func(w searchWorld, job *controlv1.CreateServiceRequest) {
		w.pin("data")
		job.Template.Container.Mounts[0].VolumeOptions = map[string]string{"pin": "true"}
		w.Create(job)
		w.loseData()
		delete(w.nodes, 3)
		if err := w.createPin("self"); err == nil {
			w.Error("an empty volume was pinned, want a refusal")
		}
		w.reportVolumes(1)
		w.wantPlaces("pending")
	})
}

func TestAJobThatIsOlderThanTheSecondUnpinWaits(t *testing.T) {
	withJob(t, func(w searchWorld, job *controlv1.CreateServiceRequest) {
		w.pin("data")
		w.unpin()
		w.Create(pinnedService("postgres", "data")) // pins the old data again
		w.Create(job)
		w.loseData()
	})
}

func TestAMarkWithoutJobsIsMentionedBeforeItStopsALaterBackup(t *testing.T) {
	withJob(t, func(w searchWorld, job *controlv1.CreateServiceRequest) {
		w.pin("data")
		said := w.unpin()
		w.Create(pinnedService("postgres", "data"))
		w.wantPin("data", "dev03")
		job.Spec.Schedule = swarmtest.Nightly()
		resp, err := w.CreateService(w.Ctx(), job)
		w.restart()
		w.wantPlaces("pending")
		if said += strings.Join(resp.GetWarnings(), "\n"); err != nil || !strings.Contains(said, "wait") {
			w.Errorf("warnings %q, %v; want one about the wait", said, err)
		}
	})
}

func TestAJobWaitsAfterTheUnpinOfAPinOnOlderData(t *testing.T) {
	withJob(t, func(w searchWorld, job *controlv1.CreateServiceRequest) {
		postgres := plainService("data", 1)
		postgres.Spec.Name, postgres.Template.Container.Args = "postgres", nil
		w.Task(91, w.Create(postgres), 1, 3, taskstate.Running)
		w.MarkDown(3, w.Snapshot().Now().UnixNano())
		delete(w.nodes, 3)
		if err := w.Update("postgres", addPin); err != nil {
			w.Fatal(err)
		}
		w.Create(job)
		w.wantPlaces("pending")
		w.unpin()
		w.wantPlaces("pending")
	})
}

func TestANewBackupJobWithAWritableMountIsWarned(t *testing.T) {
	withJob(t, func(w searchWorld, job *controlv1.CreateServiceRequest) {
		w.pin("data")
		w.MarkDown(3, w.Snapshot().Now().UnixNano())
		w.unpin()
		resp, err := w.CreateService(w.Ctx(), job)
		w.wantPlaces("dev01")
		if got := strings.Join(resp.GetWarnings(), "\n"); err != nil || !strings.Contains(got, "unpinned") {
			w.Errorf("warnings %q, %v; want that data was unpinned", got, err)
		}
	})
}
