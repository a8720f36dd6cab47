package cli_test

import (
	"testing"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
)

func TestInfoShowsTheAgeOfTheLastBackup(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for _, tt := range []struct {
			status    *modelv1.BackupStatus
			out, warn string
		}{
			{&modelv1.BackupStatus{ScheduledAt: beforeEpoch(time.Second)}, "  Last Backup: none\n", ""},
			{&modelv1.BackupStatus{SavedAt: beforeEpoch(3 * time.Hour), SavedBy: "dev02", Size: 2048}, "  Last Backup: 3 hours ago by dev02, 2KiB\n", ""},
			{&modelv1.BackupStatus{SavedAt: beforeEpoch(72 * time.Hour), SavedBy: "dev02"}, "3 days ago", "ctl: warning: no scheduled backup was saved for 3 days\n"},
			{&modelv1.BackupStatus{ScheduledAt: beforeEpoch(time.Hour), Failures: 2, Failure: "dev01: full"}, "  Error: dev01: full\n",
				"ctl: warning: the scheduled backup has failed 2 times: dev01: full\n"},
		} {
			editCluster(s, func(c *modelv1.Cluster) {
				c.Spec.Backup, c.Backups = &modelv1.BackupSchedule{Every: int64(24 * time.Hour)}, tt.status
			})
			r := s.RunLine("info")
			if check(s.T, r, 0, tt.out); r.Err != tt.warn {
				s.Errorf("%v: stderr %q, want %q", tt.status, r.Err, tt.warn)
			}
		}
	})
}
