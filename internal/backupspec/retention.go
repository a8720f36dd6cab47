package backupspec

import (
	"fmt"
	"slices"
	"time"
)

// RecentDays is the number of days before the latest one whose backups all stay.
const RecentDays = 2

// FormatKeep returns the value of --keep that [ParseKeep] reads as days.
func FormatKeep(days int) string {
	if days == 0 {
		return "all"
	}
	return fmt.Sprintf("%dd", days)
}

// A Retention is a value of --keep, with the [Options.KeepRevision] that tells which of two values a user has chosen later.
type Retention struct {
	Days     int
	Revision uint32
}

// After returns the retention that a job with r applies and records when latest is the latest backup. Only a later revision can
// shorten what that backup records, because the job can be outdated, for example in a swarm that was restored from a backup.
func (r Retention) After(latest Backup) Retention {
	recorded, err := ParseKeep(latest.Keep)
	if err != nil || r.Revision > latest.KeepRevision {
		return r
	}
	if !KeepsAtLeast(r.Days, recorded) {
		r.Days = recorded
	}
	r.Revision = latest.KeepRevision
	return r
}

// KeepsAtLeast reports whether a retention of a days keeps each backup that one of b days keeps.
func KeepsAtLeast(a, b int) bool { return a == 0 || b != 0 && a >= b }

// Expired returns the ids of the backups that are too old for [Task.KeepDays], the newest first. backups has the oldest one first,
// and the last one is that of the run.
//
// Only the days in UTC on which the data of the run was saved count. So a gap or a jump of the clock is one day, and the backups of
// a drill neither age nor displace those of production. For a volume of the run, these are the days with a backup of that volume,
// so its return to a job does not delete its earlier backups. The last backup of a volume, and of each data, never expires.
//
// A backup with the wrong files for a volume never displaces one with the right files. It still stays for the usual time, because
// it can be the only copy of the data.
func Expired(backups []Backup, keepDays int) (ids []string) {
	if keepDays == 0 || len(backups) == 0 {
		return nil
	}
	stays := map[string]bool{}
	for _, volumesOf := range []func(Backup) []string{allVolumes, rightVolumes} {
		own := backupsOf(backups, backups[len(backups)-1].Data)
		for _, id := range slices.Concat(needed(own, keepDays, volumesOf), neededOfOtherData(backups, keepDays, volumesOf)) {
			stays[id] = true
		}
	}
	for _, b := range slices.Backward(backups) {
		if !stays[b.ID] {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

func allVolumes(b Backup) []string { return b.Volumes }

func rightVolumes(b Backup) []string { return without(b.Volumes, b.WrongVolumes()) }

// neededOfOtherData returns the ids of the backups of other data than that of the run which stay. Another swarm can still use such data.
// So its backups stay until the run's data has been saved on more than keepDays days since the last one. If that last backup records a
// longer retention, they stay for good.
func neededOfOtherData(backups []Backup, keepDays int, volumesOf func(Backup) []string) (ids []string) {
	ofRun, days := backups[len(backups)-1].Data, dayCounter{}
	isOutdated := map[string]bool{} // by the id of the data, from its last backup on
	for _, b := range slices.Backward(backups) {
		isOwn, isLast, hasOutdated := b.IsOf(ofRun), false, false
		for _, volume := range volumesOf(b) {
			data := b.Data[volume]
			if _, seen := isOutdated[data]; !seen {
				recorded, err := ParseKeep(b.Keep)
				isLast, isOutdated[data] = true, len(days) > keepDays && err == nil && KeepsAtLeast(keepDays, recorded)
			}
			hasOutdated = hasOutdated || isOutdated[data]
		}
		if isOwn {
			days.age(b.date())
		} else if len(volumesOf(b)) > 0 && (isLast || !hasOutdated) {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// needed returns the ids of the backups of one data that the retention keeps, if only the volumes that volumesOf returns count.
func needed(backups []Backup, keepDays int, volumesOf func(Backup) []string) (ids []string) {
	allDays, daysOf := dayCounter{}, map[string]dayCounter{}
	for _, volume := range backups[len(backups)-1].Volumes {
		daysOf[volume] = dayCounter{}
	}
	nextDate := map[string]string{} // of the following backup, by volume
	for _, b := range slices.Backward(backups) {
		date := b.date()
		isNeeded := allDays.age(date) <= RecentDays
		for _, volume := range volumesOf(b) {
			days, isSaved := daysOf[volume]
			if !isSaved {
				days = allDays
			}
			age := days.age(date)
			isLast, isDaily := nextDate[volume] == "", nextDate[volume] != date && age <= keepDays
			isNeeded = isNeeded || isLast || isDaily || age <= RecentDays
			nextDate[volume] = date
		}
		if isNeeded {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

func (b Backup) date() string { return b.Time.UTC().Format(time.DateOnly) }

// A dayCounter numbers dates in the order in which it sees them.
type dayCounter map[string]int

func (c dayCounter) age(date string) int {
	if _, counted := c[date]; !counted {
		c[date] = len(c)
	}
	return c[date]
}
