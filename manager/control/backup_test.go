package control

import (
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (w *world) scheduleBackups(every time.Duration, recipients ...string) error {
	spec := &modelv1.ClusterSpec{Backup: &modelv1.BackupSchedule{Every: int64(every), Recipients: recipients}}
	_, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: spec})
	return err
}

func TestAScheduleForBackupsIsCheckedBeforeItIsStored(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.cfg.CheckRecipients = func(keys []string) error {
		if keys[0] != "age1good" {
			return rpc.Errorf(errdefs.ErrInvalidArgument, "recipient key: malformed")
		}
		return nil
	}
	w.WantRefusal(w.scheduleBackups(time.Minute, "age1good"), errdefs.IsInvalidArgument, "backup interval 1m0s", "")
	w.WantRefusal(w.scheduleBackups(time.Hour), errdefs.IsInvalidArgument, "at least one key", "")
	w.WantRefusal(w.scheduleBackups(time.Hour, "age1bad"), errdefs.IsInvalidArgument, "malformed", "")
	for _, private := range []string{"AGE-SECRET-KEY-1PLANTED", "age1good\n# AGE-SECRET-KEY-1PLANTED"} {
		if err := w.scheduleBackups(time.Hour, private); err == nil || strings.Contains(err.Error(), "PLANTED") {
			t.Errorf("a private key as recipient: %v, want an error without the key", err)
		}
	}
	if c := w.snapshot().Cluster(); c.GetSpec().GetBackup() != nil || c.GetBackups() != nil {
		t.Errorf("after refusals, the cluster has %v and %v", c.GetSpec().GetBackup(), c.GetBackups())
	}
	fips := newWorldWith(t, 1, true)
	fips.WantRefusal(fips.scheduleBackups(time.Hour, "age1good"), errdefs.IsFailedPrecondition, "FIPS 140-3", "--passphrase-file")
}

func TestOnlyAChangedScheduleMakesABackupDue(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	if err := w.scheduleBackups(time.Hour, "age1a"); err != nil {
		t.Fatal(err)
	}
	c := proto.CloneOf(w.snapshot().Cluster())
	c.Backups = &modelv1.BackupStatus{ScheduledAt: 1, SavedAt: 2, SavedBy: "dev01", Failures: 3, FailedAt: 4, Failure: "full"}
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: proto.CloneOf(c)}})
	if err := w.scheduleBackups(time.Hour, "age1a"); err != nil || !proto.Equal(w.snapshot().Cluster().GetBackups(), c.GetBackups()) {
		t.Errorf("the same schedule: %v, %v; want the status unchanged", err, w.snapshot().Cluster().GetBackups())
	}
	err := w.scheduleBackups(time.Hour, "age1b")
	if b := w.snapshot().Cluster().GetBackups(); err != nil || b.GetScheduledAt() <= 2 || b.GetSavedAt() != 2 || b.GetFailures() != 0 || b.GetFailure() != "" {
		t.Errorf("another recipient: %v, %v; want the last backup, a later schedule and no failure", err, b)
	}
}

func TestTheSameScheduleRepeatsOnlyAFailedBackup(t *testing.T) {
	t.Parallel()
	for failures, wantDue := range []bool{false, true} {
		w := newWorld(t, 1)
		if err := w.scheduleBackups(time.Hour, "age1a"); err != nil {
			t.Fatal(err)
		}
		c := proto.CloneOf(w.snapshot().Cluster())
		c.Backups = &modelv1.BackupStatus{ScheduledAt: 1, SavedAt: 2, Failures: uint32(failures)}
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: proto.CloneOf(c)}})
		resp, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: c.GetSpec(), RetryBackup: true})
		if b := resp.GetCluster().GetBackups(); err != nil || b.GetScheduledAt() > b.GetSavedAt() != wantDue || b.GetFailures() != 0 {
			t.Errorf("after %d failures: %v, %v; want no failure, and a due backup: %v", failures, b, err, wantDue)
		}
	}
}
