package control

import (
	"strings"
	"time"
	"unicode"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// validateBackupSchedule checks the form of a schedule for backups.
func validateBackupSchedule(f *faults.List, s *modelv1.BackupSchedule) {
	every := time.Duration(s.GetEvery())
	f.Check(every == 0 || every >= clusterspec.MinBackupInterval && every <= clusterspec.MaxBackupInterval,
		"backup interval %v: want %v to %v, or 0 for none", every, clusterspec.MinBackupInterval, clusterspec.MaxBackupInterval)
	f.Check(every == 0 || len(s.GetRecipients()) > 0, "backup recipients: want at least one key")
	validateBackupBucket(f, s)
	for i, key := range s.GetRecipients() { // the error does not quote it: it can be a private key
		f.Check(strings.HasPrefix(key, "age1") && !strings.ContainsFunc(key, unicode.IsSpace), "backup recipient %d: want one public key of age (age1…)", i+1)
	}
}

// rescheduleBackups checks the schedule in the spec of c, which is the next version of the cluster in snap. If the schedule
// changes, a backup becomes due, so that the operator sees at once whether it works. With retry, so does one that has failed.
// With retry and a bucket, one always does, because an earlier upload does not show that the present credentials work.
func (s *Server) rescheduleBackups(snap *store.Snapshot, c *modelv1.Cluster, retry bool, at int64) error {
	schedule := c.GetSpec().GetBackup()
	repeats := retry && (c.GetBackups().GetFailures() > 0 || schedule.GetRepository() != "")
	if proto.Equal(schedule, snap.Cluster().GetSpec().GetBackup()) && !repeats {
		return nil
	}
	if c.GetFips() && schedule.GetEvery() != 0 {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "schedule backups: the swarm requires FIPS 140-3 mode, for which age keys (X25519) are not approved"),
			"let a timer run: ctl swarm backup --passphrase-file FILE")
	}
	if keys := schedule.GetRecipients(); len(keys) > 0 && s.cfg.CheckRecipients != nil {
		if err := s.cfg.CheckRecipients(keys); err != nil {
			return err
		}
	}
	if c.Backups == nil {
		c.Backups = &modelv1.BackupStatus{}
	}
	c.Backups.ScheduledAt, c.Backups.Failures, c.Backups.FailedAt, c.Backups.Failure = at, 0, 0, ""
	return nil
}
