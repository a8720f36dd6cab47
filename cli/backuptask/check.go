package backuptask

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/lazy"
)

const (
	// checkParts is the number of daily checks that together read all data.
	checkParts = 30
	// maxNamedPacks limits the damaged files in the command for a repair. The next run names the others.
	maxNamedPacks = 20
)

// A dailyCheck has read one part of the data, from 1 to checkParts, on a day in UTC.
type dailyCheck struct {
	day  string
	part int
}

// checkAfter returns the daily check that the run of a new backup must make, or the zero value. A check that has failed or was stopped
// leaves no record, so each run repeats that check until it passes.
func checkAfter(previous backup, now time.Time) dailyCheck {
	today := now.Format(time.DateOnly)
	if previous.ID == "" || previous.checked.day == today {
		return dailyCheck{}
	}
	return dailyCheck{today, previous.checked.part%checkParts + 1}
}

func (c dailyCheck) isSet() bool { return c.part > 0 }

func (c dailyCheck) tag() string { return fmt.Sprintf("%s=%s:%d", tagChecked, c.day, c.part) }

// check returns an error unless the store has all files that the new backup b needs. The upload does not show that, because restic
// leaves out all data that its index lists. If daily is set, the check covers all backups, and also reads that part of the data.
func (r *run) check(ctx context.Context, b backup, daily dailyCheck) error {
	step, scope := "checking the new backup", b.ID
	if daily.isSet() {
		step = fmt.Sprintf("checking part %d of %d of the repository", daily.part, checkParts)
		scope = fmt.Sprintf("--read-data-subset=%d/%d", daily.part, checkParts)
	}
	r.progress.set(step)
	var summary message
	c := &call{onMessage: func(m message) { summary = m }}
	// If this node died, the exclusive lock of a check would block backups.
	err := r.restic(ctx, c, "check", "--no-lock", "--with-cache", scope)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		err = errStopped
	case errors.Is(err, errDamaged):
		return unreliable(b, err, repairAfter(summary, c.errors))
	}
	return fmt.Errorf("backup %.8s is uploaded, but not checked: %w", b.ID, err)
}

// recordCheck notes that a daily check has passed after the backup b. The note is a little older than b, so that it is never restic's
// "latest", and so that "restic forget --keep-within" on the host of an append-only store deletes old notes.
func (r *run) recordCheck(ctx context.Context, b backup, passed dailyCheck) error {
	text := fmt.Sprintf("Part %d of the data was checked after the snapshot %s.\n", passed.part, b.ID)
	if err := r.writeNote(ctx, tagChecked, text, b.Time.Add(-time.Second), tagAfter+"="+b.ID, passed.tag()); err != nil {
		return err
	}
	if r.task.KeepDays == 0 { // no task prunes, and stale locks would keep the host of the store from it
		return r.restic(ctx, &call{}, "unlock")
	}
	return nil
}

// The steps that repair a repository. restic's own advice includes "repair snapshots --forget", which leaves backups that lack parts of
// their files and still look complete.
const (
	repairPacks    = `run "restic repair packs %s" on the repository, then back up again`
	repairIndex    = `run "restic repair index" on the repository, then back up again`
	forgetBackups  = `"restic repair snapshots --dry-run" lists the backups that have lost data; delete them with "restic forget ID"`
	deleteSnapshot = "that backup is lost; delete its file from the directory snapshots of the repository"
)

var (
	lostPack = lazy.Regexp(`^pack \w+: does not exist`)
	lostBlob = lazy.Regexp(`not found in (repository|index)`)
)

// repairAfter returns the next step for a repository in which "restic check" has found damage. Each step lets the next check find less.
func repairAfter(summary message, errorLines []string) string {
	switch packs := summary.BrokenPacks; {
	case len(packs) > 0:
		slices.Sort(packs)
		return fmt.Sprintf(repairPacks, strings.Join(packs[:min(len(packs), maxNamedPacks)], " "))
	case summary.HasBrokenIndex || slices.ContainsFunc(errorLines, lostPack().MatchString):
		return repairIndex
	case slices.ContainsFunc(errorLines, lostBlob().MatchString):
		return forgetBackups
	}
	return errDamaged.hint
}

// unreliable returns the error of a run that has uploaded the backup b into a damaged repository.
func unreliable(b backup, damage error, repair string) error {
	return fmt.Errorf("%w: %w", &failure{fmt.Sprintf("do not rely on backup %.8s", b.ID), repair}, damage)
}
