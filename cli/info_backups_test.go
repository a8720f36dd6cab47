package cli_test

import (
	"testing"
	"time"

	clitest "github.com/skep-project/skep/cli/faketest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestInfoShowsTheAgeOfTheLastBackup(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		status    *modelv1.BackupStatus
		out, warn string
	}{
		{&modelv1.BackupStatus{ScheduledAt: clitest.Ago(time.Second)}, "  Last Backup: none\n", ""},
		{&modelv1.BackupStatus{SavedAt: clitest.Ago(3 * time.Hour), SavedBy: "dev02", Size: 2048}, "  Last Backup: 3 hours ago by dev02, 2KiB\n", ""},
		{&modelv1.BackupStatus{SavedAt: clitest.Ago(72 * time.Hour), SavedBy: "dev02"}, "3 days ago", "ctl: warning: no scheduled backup was saved for 3 days\n"},
		{&modelv1.BackupStatus{ScheduledAt: clitest.Ago(time.Hour), Failures: 2, Failure: "dev01: full"}, "  Error: dev01: full\n",
			"ctl: warning: the scheduled backup has failed 2 times: dev01: full\n"},
	} {
		s := clitest.ThreeManagers()
		s.Cluster.Cluster.Spec.Backup, s.Cluster.Cluster.Backups = &modelv1.BackupSchedule{Every: int64(24 * time.Hour)}, tt.status
		r := clitest.Run(t, s, "info")
		if check(t, r, 0, tt.out); r.Err != tt.warn {
			t.Errorf("%v: stderr %q, want %q", tt.status, r.Err, tt.warn)
		}
	}
}
