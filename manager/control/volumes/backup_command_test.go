package volumes_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// createCommandJob creates the job of a repository as version 0.3.0 does, with one command for the volumes data and wal.
func (w *restoreWorld) createCommandJob(repository string) {
	job := resticJob(repository + "-backup")
	c := job.GetTemplate().GetContainer()
	c.Args[1] = "--repository=s3:a.test/" + repository
	c.Mounts[0].VolumeSnapshot = &modelv1.VolumeSnapshot{Method: volumespec.SnapshotCommand, Command: []string{"dump"}}
	w.createWithWAL(job)
	w.completeDailyRun()
}

func (w *restoreWorld) completeDailyRun() {
	w.Settle(nil)
	w.Pass(24 * time.Hour)
	w.Settle(swarmtest.Ends(taskstate.Complete, ""))
}

// wantBackupAdvice checks the volumes that the checks of backups find, with their commands.
func (w *restoreWorld) wantBackupAdvice(want ...string) {
	w.Helper()
	resp, err := w.CheckSwarm(w.Ctx(), &controlv1.CheckSwarmRequest{Advisory: []string{"volume-backups"}})
	var got []string
	for _, c := range resp.GetChecks() {
		for _, weakness := range c.GetWeaknesses() {
			if strings.HasSuffix(c.GetName(), "volume-backups") {
				got = append(got, fmt.Sprint(c.GetName(), " ", weakness.GetObject(), " ", weakness.GetCommands()))
			}
		}
	}
	if err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
		w.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestAVolumeWithTheCommandOfAnotherHasNoBackupUntilARepairedRun(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.add(92, "wal", 3)
		w.createWithWAL(plainService("data", 0))
		w.createCommandJob("data")
		w.wantBackupAdvice("overdue-volume-backups wal [ctl volume backup create --snapshot freeze --name data wal]")
		resp, err := w.GetVolume(w.Ctx(), &controlv1.GetVolumeRequest{Ref: "wal"})
		if want := (&controlv1.VolumeBackup{Job: "data-backup", Overdue: true}); err != nil || !proto.Equal(resp.GetVolume().GetBackup(), want) {
			w.Errorf("got %v, %v; want %v", resp.GetVolume().GetBackup(), err, want)
		}
		err = w.Update("data-backup", func(req *controlv1.UpdateServiceRequest) {
			req.Template.Container.Mounts[1].VolumeSnapshot = &modelv1.VolumeSnapshot{Method: volumespec.SnapshotFreeze}
			req.Template.Force++
		})
		if err != nil {
			w.Fatal(err)
		}
		w.wantBackupAdvice("overdue-volume-backups wal [ctl explain data-backup]")
		w.Settle(swarmtest.Ends(taskstate.Complete, ""))
		w.wantBackupAdvice()
	})
}

func TestTheCheckTrustsNoVolumeOfACommandWhoseOwnerIsUnknown(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.add(92, "wal", 3)
		w.createCommandJob("ops")
		const repair = " [ctl volume backup create --snapshot freeze --name ops data wal]"
		w.wantBackupAdvice("overdue-volume-backups data"+repair, "overdue-volume-backups wal"+repair)
	})
}

func TestTheCheckSaysToLeaveOutTheOwnerOfACommandOnlyIfItIsUnknown(t *testing.T) {
	t.Parallel()
	for repository, want := range map[string]bool{"ops": true, "data": false} {
		inRestoreWorld(t, func(w *restoreWorld) {
			w.add(92, "wal", 3)
			w.createCommandJob(repository)
			resp, err := w.CheckSwarm(w.Ctx(), &controlv1.CheckSwarmRequest{})
			if err != nil || strings.Contains(resp.String(), "leave out the volume") != want {
				w.Errorf("repository %s: got %v, %v; want the advice: %v", repository, resp, err, want)
			}
		})
	}
}

func TestTwoServicesCanHaveTheSameCommand(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.add(92, "wal", 3)
		for _, volume := range []string{"data", "wal"} {
			writer := plainService(volume, 0)
			writer.Spec.Name = "writes-" + volume
			w.Create(writer)
		}
		w.createCommandJob("data")
		w.wantBackupAdvice()
	})
}

func TestTheCheckAddsAVolumeToTheJobOfItsService(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.add(92, "wal", 3)
		w.createWithWAL(plainService("data", 0))
		w.Create(resticJob("ops-backup"))
		w.completeDailyRun()
		w.wantBackupAdvice("volume-backups wal [ctl volume backup create --name ops wal]")
	})
}
