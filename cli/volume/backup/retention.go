package backup

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/backupspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// defaultKeepDays applies only to a new job on an empty repository.
const defaultKeepDays = 30

// A retention is the value of --keep that a job gets.
type retention struct {
	days int
	// note tells the user where the value comes from, unless that is the flag, the job or the default.
	note string
}

// chooseRetention returns the retention of a job whose repository has the backups. flag is the value of --keep, or nil. old is the task of
// the job before the command, or the zero value. Without the flag, the result deletes no backup that its own job would have kept.
func chooseRetention(flag *int, old backupspec.Task, location string, backups []backupspec.Backup) retention {
	isNew := old.Repository == ""
	switch {
	case flag != nil:
		return retention{days: *flag}
	case isNew && len(backups) == 0:
		return retention{days: defaultKeepDays}
	case len(backups) == 0, old.Repository == location:
		return retention{days: old.KeepDays}
	}
	recorded, err := backupspec.ParseKeep(backups[len(backups)-1].Keep)
	switch {
	case err != nil:
		return retention{note: "The job keeps all backups, because the latest one does not tell how long they were kept. To delete old ones, give --keep."}
	case !isNew && keepsAtLeast(old.KeepDays, recorded):
		return retention{days: old.KeepDays}
	}
	return retention{recorded, fmt.Sprintf("The job takes --keep %s from the latest backup.", backupspec.FormatKeep(recorded))}
}

// keepsAtLeast reports whether the retention a keeps each backup that b keeps.
func keepsAtLeast(a, b int) bool { return a == 0 || b != 0 && a >= b }

// describeDeletion says which backups the next run of a job deletes, or returns "".
func describeDeletion(job *modelv1.TaskTemplate, backups []backupspec.Backup, now time.Time) string {
	days := backupspec.TaskOf(job).KeepDays
	next := backupspec.Backup{Time: now, Volumes: slices.Sorted(maps.Keys(sourcesOf(job)))}
	expired := backupspec.Expired(append(slices.Clone(backups), next), days)
	if len(expired) == 0 {
		return ""
	}
	oldest := backups[slices.IndexFunc(backups, func(b backupspec.Backup) bool { return b.ID == expired[len(expired)-1] })]
	return fmt.Sprintf("With --keep %s, this run deletes %d of %s, the oldest of %s.", backupspec.FormatKeep(days),
		len(expired), formatter.Count(uint64(len(backups)), "backup"), oldest.Time.UTC().Format(time.DateOnly))
}

// returningVolume returns a volume that joins a job, and which only earlier backups than the latest have, or "".
func returningVolume(before, after *modelv1.TaskTemplate, backups []backupspec.Backup) string {
	for _, name := range volumesOf(after) {
		own := withVolumes(backups, []string{name})
		if mountOf(before, name) == nil && len(own) > 0 && own[len(own)-1].ID != backups[len(backups)-1].ID {
			return name
		}
	}
	return ""
}
