package backup

import (
	"fmt"
	"maps"
	"slices"
	"strings"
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

// chooseRetention returns the retention of a job whose swarm has made the latest backup, which can be the zero value.
// flag is the value of --keep, or nil. job is the template of the job before the command, or nil.
// Without the flag, the result deletes no backup that its own job would have kept.
func chooseRetention(flag *int, job *modelv1.TaskTemplate, location string, latest backupspec.Backup) retention {
	old := backupspec.TaskOf(job)
	isNew := old.Repository == ""
	switch {
	case flag != nil:
		return retention{days: *flag}
	case isNew && latest.ID == "":
		return retention{days: defaultKeepDays}
	case latest.ID == "":
		return retention{days: old.KeepDays}
	}
	days, err := backupspec.ParseKeep(latest.Keep)
	switch {
	case old.Repository == location:
		days = appliedDays(job, latest)
	case err != nil:
		return retention{note: "The job keeps all backups, because the latest one does not tell how long they were kept. To delete old ones, give --keep."}
	case !isNew && backupspec.KeepsAtLeast(old.KeepDays, days):
		days = old.KeepDays
	}
	if !isNew && days == old.KeepDays {
		return retention{days: days}
	}
	return retention{days, fmt.Sprintf("The job takes --keep %s from the latest backup.", backupspec.FormatKeep(days))}
}

// appliedDays returns the retention that the next run of a job applies if its swarm has made the latest backup.
func appliedDays(job *modelv1.TaskTemplate, latest backupspec.Backup) int {
	own := backupspec.Retention{Days: backupspec.TaskOf(job).KeepDays, Revision: backupspec.OptionsOf(job).KeepRevision}
	return own.After(latest).Days
}

// withRetention returns p with what the latest backup means for the retention of the job, and a note for the user, or "".
func (r *repository) withRetention(p policy, latest backupspec.Backup) (chosen policy, note string) {
	job := r.scheduledJob().GetTemplate()
	keep := chooseRetention(p.keepDays, job, r.location, latest)
	if p.keepDays != nil {
		p.keepRevision = max(backupspec.OptionsOf(job).KeepRevision, latest.KeepRevision) + 1
	} else if job == nil || keep.days != backupspec.TaskOf(job).KeepDays {
		p.keepDays = &keep.days
	}
	return p, keep.note
}

// describeDeletion says which backups the next run of a job deletes, or returns "". next has the ids that the run will record.
func describeDeletion(job *modelv1.TaskTemplate, next backupspec.Backup, backups []backupspec.Backup, now time.Time) string {
	days := backupspec.TaskOf(job).KeepDays
	next.Time, next.Volumes = now, slices.Sorted(maps.Keys(sourcesOf(job)))
	expired := backupspec.Expired(append(slices.Clone(backups), next), days)
	if len(expired) == 0 {
		return ""
	}
	oldest := backups[slices.IndexFunc(backups, func(b backupspec.Backup) bool { return b.ID == expired[len(expired)-1] })]
	return fmt.Sprintf("With --keep %s, this run deletes %d of %s of %s, the oldest of %s.", backupspec.FormatKeep(days),
		len(expired), formatter.Count(uint64(len(backups)), "backup"), strings.Join(next.Volumes, ", "), oldest.Time.UTC().Format(time.DateOnly))
}

// joiningWithBackups returns the volumes that join a job, and of which its repository already has backups.
func joiningWithBackups(before, after *modelv1.TaskTemplate, backups []backupspec.Backup) []string {
	return slices.DeleteFunc(volumesOf(after), func(name string) bool {
		return mountOf(before, name) != nil || len(withVolumes(backups, []string{name})) == 0
	})
}
