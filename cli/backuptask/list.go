package backuptask

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/lazy"
)

// host is the host name in each backup, because a volume can move. Tasks neither list nor delete the snapshots of other hosts.
const host = "skep"

// The tags of a snapshot have the form NAME=VALUE.
const (
	// tagNumber has the position in the order of all backups. Their times cannot give it, because a clock can be wrong.
	tagNumber = "number"
	// tagData has VOLUME:ID, the id of the data of a volume.
	tagData = "data"
	// tagHistory has the id of the history of the swarm that has made the backup.
	tagHistory = "history"
	// tagHighID has one of the HighIDs.
	tagHighID = "high-id"
	// tagSpace has VOLUME:BYTES, the disk space of the files in a volume.
	tagSpace = "space"
	// tagChecked has DAY:PART of the last daily check that has passed. A backup is stored before its check, so a note with tagAfter has
	// the result, and the next backup copies it.
	tagChecked = "checked"
	// tagAfter has the id of the backup whose run has written the note.
	tagAfter = "after"
	// tagKeep has the value of --keep, and tagKeepRevision its revision. Later runs and jobs do not keep less by themselves.
	tagKeep         = "keep"
	tagKeepRevision = "keep-revision"
	// tagMismatched has one of the Mismatched volumes.
	tagMismatched = "mismatched"
	// tagAccepted has one of the Accepted volumes.
	tagAccepted = "accepted"
	// tagIncomplete has the id of another snapshot, which lacks files and which the store has not deleted.
	tagIncomplete = "incomplete"
)

// A snapshot is an element of the output of "restic snapshots".
type snapshot struct {
	ID, Hostname string
	Time         time.Time
	Paths, Tags  []string
	Summary      struct {
		Size int64 `json:"total_bytes_processed"`
	}
}

// A backup is a complete snapshot with the content of its tags.
type backup struct {
	backupspec.Backup
	number  uint32
	space   map[string]int64
	checked dailyCheck
}

// A listing is the content of a repository.
type listing struct {
	// backups has the oldest one first.
	backups []backup
	// checkNotes has the ids of the snapshots that record daily checks.
	checkNotes []string
	// damage is the error for the snapshots that restic cannot read. The others are still usable.
	damage error
}

// latest returns the backup that was made last, or the zero value.
func (l listing) latest() backup {
	if len(l.backups) == 0 {
		return backup{}
	}
	return l.backups[len(l.backups)-1]
}

func withoutTags(backups []backup) (plain []backupspec.Backup) {
	for _, b := range backups {
		plain = append(plain, b.Backup)
	}
	return plain
}

// With these errors, "restic snapshots" still has the exit code 0.
var (
	noListing = lazy.Regexp(`^could not load snapshots`)
	ignored   = lazy.Regexp(`^Ignoring "`)
)

func (r *run) list(ctx context.Context) (found listing, err error) {
	r.progress.set("reading the list of backups")
	c := &call{}
	if err := r.restic(ctx, c, "snapshots", "--no-lock"); err != nil {
		return found, err
	}
	if slices.ContainsFunc(c.errors, noListing().MatchString) {
		return found, c.explain(errStore, c.errors...)
	}
	if slices.ContainsFunc(c.errors, ignored().MatchString) {
		found.damage = c.explain(errDamaged, c.errors...)
		r.progress.warn(found.damage)
	}
	found.backups, found.checkNotes = backupsOf(c.snapshots, r.dataDir)
	return found, nil
}

// backupsOf returns the complete backups of volumes in dataDir, the oldest first, and the ids of the notes about daily checks.
func backupsOf(all []snapshot, dataDir string) (backups []backup, checkNotes []string) {
	incomplete, checkedAfter := map[string]bool{}, map[string]dailyCheck{}
	for _, s := range all {
		for _, tag := range s.Tags {
			name, other, _ := strings.Cut(tag, "=")
			if name == tagIncomplete {
				incomplete[other] = true
			}
			if name == tagAfter && s.Hostname == host && slices.Equal(s.Paths, []string{"/" + tagChecked}) {
				checkedAfter[other], checkNotes = s.backup(dataDir).checked, append(checkNotes, s.ID)
			}
		}
	}
	for _, s := range all {
		if b := s.backup(dataDir); s.Hostname == host && len(b.Volumes) > 0 && !incomplete[s.ID] {
			b.checked = cmp.Or(checkedAfter[s.ID], b.checked)
			backups = append(backups, b)
		}
	}
	slices.SortStableFunc(backups, func(a, b backup) int { return cmp.Or(cmp.Compare(a.number, b.number), a.Time.Compare(b.Time)) })
	return backups, checkNotes
}

// backup ignores the tags that it cannot read, because users can add their own.
func (s snapshot) backup(dataDir string) backup {
	b := backup{Backup: backupspec.Backup{ID: s.ID, Time: s.Time.UTC(), Size: s.Summary.Size, Data: backupspec.Data{}}, space: map[string]int64{}}
	for _, p := range s.Paths {
		if path.Dir(p) == dataDir {
			b.Volumes = append(b.Volumes, path.Base(p))
		}
	}
	for _, tag := range s.Tags {
		name, value, _ := strings.Cut(tag, "=")
		if _, err := backupspec.ParseKeep(value); name == tagKeep && err == nil {
			b.Keep = value
		}
		if x, err := id.Parse(value); name == tagHistory && err == nil {
			b.History = x.String()
		}
		if name == tagMismatched && slices.Contains(b.Volumes, value) {
			b.Mismatched = append(b.Mismatched, value)
		}
		if name == tagAccepted && slices.Contains(b.Volumes, value) {
			b.Accepted = append(b.Accepted, value)
		}
		switch number, err := strconv.ParseUint(value, 10, 32); {
		case err != nil:
		case name == tagHighID:
			b.HighIDs = append(b.HighIDs, uint32(number))
		case name == tagKeepRevision:
			b.KeepRevision = uint32(number)
		case name == tagNumber:
			b.number = uint32(number)
		}
		key, digits, _ := strings.Cut(value, ":")
		if x, err := id.Parse(digits); name == tagData && err == nil && slices.Contains(b.Volumes, key) {
			b.Data[key] = x.String()
		}
		switch number, err := strconv.ParseUint(digits, 10, 56); { // sums must not overflow
		case err != nil:
		case name == tagSpace:
			b.space[key] = int64(number)
		case name == tagChecked && number <= checkParts:
			b.checked = dailyCheck{key, int(number)}
		}
	}
	b.MayHaveCopies = b.Keep == "" && len(b.Volumes) > 1 // each version that records Keep also compares the archives
	return b
}

// tags returns what [snapshot.backup] reads.
func (b backup) tags() []string {
	tags := []string{fmt.Sprintf("%s=%d", tagNumber, b.number), tagKeep + "=" + b.Keep, fmt.Sprintf("%s=%d", tagKeepRevision, b.KeepRevision)}
	for _, name := range b.Mismatched {
		tags = append(tags, tagMismatched+"="+name)
	}
	for _, name := range b.Accepted {
		tags = append(tags, tagAccepted+"="+name)
	}
	for _, high := range b.HighIDs {
		tags = append(tags, fmt.Sprintf("%s=%d", tagHighID, high))
	}
	for _, name := range b.Volumes {
		tags = append(tags, fmt.Sprintf("%s=%s:%d", tagSpace, name, b.space[name]))
		if data := b.Data[name]; data != "" {
			tags = append(tags, tagData+"="+name+":"+data)
		}
	}
	if b.History != "" {
		tags = append(tags, tagHistory+"="+b.History)
	}
	if b.checked.isSet() {
		tags = append(tags, b.checked.tag())
	}
	return tags
}
