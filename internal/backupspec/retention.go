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
// and the last one is that of the run. The backups of other swarms neither expire nor count, see [BySwarm].
//
// Only the days in UTC that have a backup count, so a gap or a jump of the clock is one day. For a volume of the latest backup, these
// are the days with a backup of that volume, so its return to a job does not delete its earlier backups. On the day of a restore, each
// data keeps its last backup. The last backup of a volume never expires.
//
// A backup with the wrong files for a volume never displaces one with the right files. It still stays for the usual time, because
// it can be the only copy of the data.
func Expired(backups []Backup, keepDays int) (ids []string) {
	if keepDays == 0 || len(backups) == 0 {
		return nil
	}
	backups = BySwarm(backups)[0]
	ofAll := needed(backups, keepDays, func(b Backup) []string { return b.Volumes })
	ofRight := needed(backups, keepDays, func(b Backup) []string { return without(b.Volumes, b.WrongVolumes()) })
	for i, b := range slices.Backward(backups) {
		if !ofAll[i] && !ofRight[i] {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// needed reports for each backup whether the retention keeps it, if only the volumes that volumesOf returns count.
func needed(backups []Backup, keepDays int, volumesOf func(Backup) []string) []bool {
	type dataOfDay struct{ data, date string }
	stays := make([]bool, len(backups))
	allDays, daysOf := dayCounter{}, map[string]dayCounter{}
	for _, volume := range backups[len(backups)-1].Volumes {
		daysOf[volume] = dayCounter{}
	}
	next := map[string]dataOfDay{} // of the following backup, by volume
	for i, b := range slices.Backward(backups) {
		date := b.Time.UTC().Format(time.DateOnly)
		isNeeded := allDays.age(date) <= RecentDays
		for _, volume := range volumesOf(b) {
			days, isSaved := daysOf[volume]
			if !isSaved {
				days = allDays
			}
			age, this := days.age(date), dataOfDay{b.Data[volume], date}
			following, isFollowed := next[volume]
			isDaily := following != this && age <= keepDays
			isNeeded = isNeeded || !isFollowed || isDaily || age <= RecentDays
			next[volume] = this
		}
		stays[i] = isNeeded
	}
	return stays
}

// A dayCounter numbers dates in the order in which it sees them.
type dayCounter map[string]int

func (c dayCounter) age(date string) int {
	if _, counted := c[date]; !counted {
		c[date] = len(c)
	}
	return c[date]
}
