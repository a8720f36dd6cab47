package cli

import (
	"fmt"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/clusterspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// backupInfo describes the scheduled backups of a swarm.
type backupInfo struct {
	Interval   time.Duration
	Recipients []string
	// Repository and Login are empty unless the managers upload the backups.
	Repository string `json:",omitempty"`
	Login      string `json:",omitempty"`
	// SavedAt, SavedBy and Size describe the last backup. They are empty if none was saved.
	SavedAt *time.Time `json:",omitempty"`
	SavedBy string     `json:",omitempty"`
	Size    uint64     `json:",omitempty"`
	// Age is that of the last backup, or of the schedule if none was saved.
	Age time.Duration
	// Failures counts the attempts that have failed since then. Error is the reason for the last one.
	Failures uint32 `json:",omitempty"`
	Error    string `json:",omitempty"`
}

// newBackupInfo returns nil for a swarm without a schedule.
func newBackupInfo(g *controlv1.GetClusterResponse, now time.Time) *backupInfo {
	c := g.GetCluster()
	if clusterspec.BackupInterval(c) == 0 {
		return nil
	}
	b := c.GetBackups()
	return &backupInfo{
		Interval: clusterspec.BackupInterval(c), Recipients: c.GetSpec().GetBackup().GetRecipients(),
		Repository: c.GetSpec().GetBackup().GetRepository(), Login: c.GetSpec().GetBackup().GetLogin(),
		SavedAt: formatter.Time(b.GetSavedAt()), SavedBy: b.GetSavedBy(), Size: b.GetSize(),
		Age: clusterspec.BackupAge(c, now.Add(time.Duration(g.GetLogTimeAhead()))), Failures: b.GetFailures(), Error: b.GetFailure(),
	}
}

// last describes the last backup.
func (b *backupInfo) last() string {
	if b.SavedAt == nil {
		return "none"
	}
	return fmt.Sprintf("%s ago by %s, %s", formatter.FormatDuration(b.Age), b.SavedBy, formatter.Bytes(int64(b.Size))) //nolint:gosec // it was in memory
}

// warning returns "" unless the last attempt has failed, or two backups are missing.
func (b *backupInfo) warning() string {
	switch {
	case b == nil:
		return ""
	case b.Failures > 0:
		return fmt.Sprintf("the scheduled backup has failed %s: %s", formatter.Count(uint64(b.Failures), "time"), b.Error)
	case b.Age > 2*b.Interval:
		return "no scheduled backup was saved for " + formatter.FormatDuration(b.Age)
	}
	return ""
}
