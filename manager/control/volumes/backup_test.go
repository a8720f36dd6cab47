package volumes_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// snapshotJob returns the request for a job with a snapshot of a volume.
func snapshotJob(name, volume string) *controlv1.CreateServiceRequest {
	job := plainService(volume, 1)
	job.Spec.Name, job.Spec.Mode = name, &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}
	job.Template.Container.Mounts[0].VolumeSnapshot = &modelv1.VolumeSnapshot{Method: volumespec.SnapshotFreeze}
	return job
}

func (w *restoreWorld) volume() *controlv1.VolumeView {
	w.Helper()
	resp, err := w.GetVolume(w.Ctx(), &controlv1.GetVolumeRequest{Ref: "data"})
	if err != nil {
		w.Fatal(err)
	}
	return resp.GetVolume()
}

func TestASnapshotWaitsForAPinWithData(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.Create(snapshotJob("db", "later"))
		for _, want := range []string{"volume later has no pin", "volume later has no data"} {
			w.wantPlaces("pending")
			if got := w.FormatAnswer("db"); !strings.Contains(got, want) {
				w.Errorf("explain: %s, want %q", got, want)
			}
			w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: num(92).Bytes(), Name: "later", Node: num(3).Bytes()}}})
		}
		w.add(92, "later", 3)
		w.wantPlaces("dev03*")
	})
}

func TestABackupDelaysAMoveAndARestoreAndThenFollows(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.Create(snapshotJob("db", "data"))
		w.wantPlaces("dev03*")
		resp, err := w.MoveVolume(w.Ctx(), &controlv1.MoveVolumeRequest{RequestId: newRequestID(), Ref: "data", Node: "dev01"})
		if err != nil || !slices.Equal(resp.GetWarnings(), []string{"the run of job db to end"}) {
			w.Errorf("move: %v, %v; want it to wait for the run", resp, err)
		}
		w.wantAwaited("the run of job db to end")
		w.loseHost()
		searchWorld{pinWorld: w.pinWorld}.unpin()
		w.wantPlaces("pending")
		w.mustReplace()
		w.wantPlaces("dev02*")
	})
}

func TestABackupThatStopsDelaysNoTask(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.Create(snapshotJob("saver", "data"))
		w.Settle(nil)
		w.IgnoresStops = true
		if _, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: "saver"}); err != nil {
			w.Fatal(err)
		}
		w.Settle(nil)
		w.Create(plainService("data", 1))
		w.wantPlaces("dev03*")
	})
}

// wantBackup checks whether the volume data has a backup, and the check of the swarm that finds the volume.
func (w *restoreWorld) wantBackup(exists bool, check string) {
	w.Helper()
	resp, err := w.CheckSwarm(w.Ctx(), &controlv1.CheckSwarmRequest{Advisory: []string{"volume-backups"}})
	got, b := "", w.volume().GetBackup()
	for _, c := range resp.GetChecks() {
		if strings.HasSuffix(c.GetName(), "volume-backups") && len(c.GetWeaknesses()) > 0 {
			got += c.GetName()
		}
	}
	if err != nil || got != check || (b != nil && b.Age != nil) != exists {
		w.Errorf("backup %v and check %q, %v; want an age: %v, and %q", b, got, err, exists, check)
	}
}

func TestAVolumeShowsTheLastCompletedRunThatHadIt(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.wantBackup(false, "")
		writer := plainService("data", 0)
		writer.Spec.Name = "sql"
		w.Create(writer)
		w.wantBackup(false, "volume-backups")
		job := snapshotJob("db", "restored")
		job.Spec.Schedule = &modelv1.Schedule{Cron: "0 * * * *"}
		job.Spec.Restart = &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_NONE}
		w.Create(job)
		run := func(end taskstate.State) { w.Settle(nil); w.Pass(time.Hour); w.Settle(swarmtest.Ends(end, "")) }
		run(taskstate.Complete)
		w.change(func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Mounts[0].Source = "data" })
		w.wantBackup(false, "volume-backups")
		run(taskstate.Complete)
		w.wantBackup(true, "")
		for range 12 { // until the history has neither the run nor its task
			w.change(func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Dir += "/a" })
			run(taskstate.Failed)
		}
		w.wantBackup(true, "overdue-volume-backups")
		if got := time.Duration(w.volume().GetBackup().GetAge()).Round(time.Hour); got != 12*time.Hour {
			w.Errorf("age %v, want 12h", got)
		}
	})
}

func TestARunWithoutReplicasIsNoBackup(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.Create(snapshotJob("db", "data"))
		w.wantPlaces("dev03*")
		w.change(func(req *controlv1.UpdateServiceRequest) { req.Spec.GetReplicatedJob().Completions = 0 })
		w.wantBackup(false, "")
		w.restart()
		w.wantBackup(false, "")
	})
}

func TestTheBackupImageSavesOnlySnapshots(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.Create(resticJob("db"))
		err := w.Update("db", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Mounts[0].VolumeSnapshot = nil })
		w.WantRefusal(err, errdefs.IsInvalidArgument, "without volume-snapshot", "ctl volume backup create")
		err = w.Update("db", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Mounts[0].Target = "/tmp" })
		w.WantRefusal(err, errdefs.IsInvalidArgument, "only the snapshots in /data", "ctl volume backup create")
	})
}

func resticJob(name string) *controlv1.CreateServiceRequest {
	job := snapshotJob(name, "data")
	c := job.GetTemplate().GetContainer()
	c.Image, c.Args, c.Mounts[0].Target = "skep.invalid/backup", []string{"save", "--repository=s3:a.test/b"}, "/data/data"
	job.Spec.Schedule = &modelv1.Schedule{Cron: "@daily"}
	return job
}

func TestAJobThatOnlyReadsHidesNoMissingBackup(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.Create(snapshotJob("report", "data"))
		w.Settle(swarmtest.Ends(taskstate.Complete, ""))
		w.wantBackup(true, "")
		w.Create(resticJob("saver"))
		w.wantBackup(false, "")
	})
}

func TestExplainNamesTheBackupOfALostVolume(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		wantRestore := func(service string) {
			if got := w.FormatAnswer(service); !strings.Contains(got, "ctl volume restore --to NODE data") {
				w.Errorf("explain %s: %s; want the restore", service, got)
			}
		}
		w.Create(resticJob("saver"))
		w.Create(plainService("data", 1))
		w.wantPlaces("dev03*")
		w.loseHost()
		w.wantPlaces("dev03*?")
		wantRestore("db")
		searchWorld{pinWorld: w.pinWorld}.unpin()
		wantRestore("saver")
	})
}
