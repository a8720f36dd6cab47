package clusterspec

import (
	"cmp"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The managers refuse a schedule for backups with an interval outside these limits.
const (
	MinBackupInterval = 10 * time.Minute
	MaxBackupInterval = 366 * 24 * time.Hour
)

// BackupInterval returns the time between two scheduled backups; 0 without a schedule.
func BackupInterval(c *modelv1.Cluster) time.Duration {
	return time.Duration(c.GetSpec().GetBackup().GetEvery())
}

// BackupAge returns the age of the last scheduled backup at the log time now. If none was saved, it returns the age of
// the schedule, so that a first backup can be overdue too. It returns 0 without a schedule.
func BackupAge(c *modelv1.Cluster, now time.Time) time.Duration {
	if BackupInterval(c) == 0 {
		return 0
	}
	since := cmp.Or(c.GetBackups().GetSavedAt(), c.GetBackups().GetScheduledAt(), c.GetMeta().GetCreatedAt())
	return max(0, now.Sub(time.Unix(0, since)))
}
