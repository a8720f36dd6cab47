package backuptask

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/volumespec"
)

// withdrawTimeout limits the removal of an incomplete backup, which continues after a signal.
const withdrawTimeout = 5 * time.Minute

// maxDevices limits the device files in all volumes, for the length of the command line. With more, the run fails.
const maxDevices = 5000

// literal turns a path into a pattern of restic that matches no other path.
var literal = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// save adds a backup, checks the repository, and deletes old backups. The upload comes first, so that a slow check cannot prevent it.
// The result has the backup only if the check has passed.
//
// A damaged repository still gets the backup, which can be the only copy of new files, and loses none. The same holds if the archive of
// a command is not its volume: the other volumes need their backup, and only a failed run tells the owner of a scheduled job.
func (r *run) save(ctx context.Context, found listing) error {
	next, err := r.describe(ctx)
	if err != nil {
		return err
	}
	previous, own := found.latest(), backupspec.Previous(withoutTags(found.backups), next.Backup)
	keep := backupspec.Retention{Days: r.task.KeepDays, Revision: r.options.KeepRevision}.After(own)
	next.Keep, next.KeepRevision = backupspec.FormatKeep(keep.Days), keep.Revision
	if keep.Days != r.task.KeepDays {
		r.progress.warn(fmt.Errorf(`the job has --keep %s, but this run uses %s, which the latest backup records; to choose one, give --keep to "ctl volume backup create"`,
			backupspec.FormatKeep(r.task.KeepDays), next.Keep))
		r.task.KeepDays = keep.Days
	}
	next.number = max(previous.number, previous.number+1) // a false backup can have the highest number
	next.checked = previous.checked
	if err := r.uploadAfter(ctx, &next, own); err != nil {
		return err
	}
	if errors.Is(found.damage, errDamaged) {
		return unreliable(next, found.damage, deleteSnapshot)
	}
	daily := checkAfter(previous, next.Time)
	if err := r.check(ctx, next, daily); err != nil {
		return err
	}
	err = r.maintain(ctx, found, next, daily)
	if errors.Is(err, errDamaged) {
		return unreliable(next, err, errDamaged.hint)
	}
	r.result.Backups = []backupspec.Backup{next.Backup}
	if err != nil {
		return fmt.Errorf("backup %.8s is stored, but %w", next.ID, err)
	}
	return nil
}

// maintain records the daily check, if that is set, and deletes the backups that the new backup b has made too old.
func (r *run) maintain(ctx context.Context, found listing, b backup, passed dailyCheck) error {
	if passed.isSet() {
		if err := r.recordCheck(ctx, b, passed); err != nil {
			return err
		}
	}
	if found.damage != nil { // the listing lacks backups
		return found.damage
	}
	if wrong := b.WrongVolumes(); len(wrong) > 0 {
		return errMismatch.with(strings.Join(wrong, ", "))
	}
	return r.prune(ctx, expired(append(found.backups, b), r.task.KeepDays), found.checkNotes)
}

// describe returns what is known of the new backup before restic runs.
func (r *run) describe(ctx context.Context) (b backup, err error) {
	if err := json.Unmarshal([]byte(cmp.Or(r.report, "{}")), &r.result.Snapshot); err != nil {
		return b, errJob.with(fmt.Errorf("%s: %w", volumespec.SnapshotVariable, err))
	}
	if b.Volumes, err = r.volumes(); err != nil {
		return b, err
	}
	b.Time, b.HighIDs, b.space = cmp.Or(r.result.Snapshot.Time, time.Now()).UTC(), r.result.Snapshot.HighIDs, map[string]int64{}
	b.Data, b.History = backupspec.Data{}, r.result.Snapshot.History
	r.progress.set("counting the files")
	for _, name := range b.Volumes {
		if data := r.result.Snapshot.Data[filepath.Join(r.dataDir, name)]; data != "" {
			b.Data[name] = data
		}
		// A dump that its command has written into the volume would pass the comparison, so the word of the owner counts.
		isDump := slices.Contains(r.options.Accepted, name)
		if isDump {
			b.Accepted = append(b.Accepted, name)
		}
		if isDump || slices.Contains(r.result.Snapshot.Mismatched, filepath.Join(r.dataDir, name)) {
			b.Mismatched = append(b.Mismatched, name)
		}
		err := eachFile(ctx, filepath.Join(r.dataDir, name), func(f file) error {
			b.Size += f.size
			b.space[name] += f.space
			if f.isDevice {
				r.devices = append(r.devices, f.path)
			}
			if len(r.devices) > maxDevices {
				return errDevices
			}
			return nil
		})
		if errors.Is(err, errDevices) {
			return b, errDevices.with(fmt.Sprint("more than ", maxDevices))
		}
		if err != nil {
			return b, errUnreadable.with(r.login.quote(err.Error()))
		}
	}
	if len(r.devices) > 0 {
		r.progress.warn(fmt.Errorf("the backup leaves out device files, such as %.200q", r.devices[0]))
	}
	return b, nil
}

// uploadAfter stores a backup. It reads only the files that have changed since the previous backup, if that is possible.
func (r *run) uploadAfter(ctx context.Context, b *backup, previous backupspec.Backup) error {
	// Only live files can be unchanged, and they need neither a pause nor space. restic reads a copy in spite of a parent, because
	// each file has a new ctime.
	mayBeLive := r.result.Snapshot.Pause == 0 && r.result.Snapshot.Space == 0
	if mayBeLive && previous.ID != "" && maps.Equal(previous.Data, b.Data) {
		// If the previous backup has lost data, restic reports that as an error of the new one.
		if err := r.upload(ctx, b, "--parent="+previous.ID); !errors.Is(err, errDamaged) || errors.Is(err, errNotWithdrawn) {
			return err
		}
	}
	return r.upload(ctx, b, "--force")
}

// errNotWithdrawn means that an incomplete backup may be in the repository. A second upload must not hide that.
var errNotWithdrawn = errors.New("removal failed")

// upload stores a backup, and sets its id and its size.
func (r *run) upload(ctx context.Context, b *backup, parentFlag string) error {
	args := []string{"backup", parentFlag, "--no-scan", "--host=" + host, "--tag=" + strings.Join(b.tags(), ","), timeFlag(b.Time)}
	for _, path := range r.devices {
		args = append(args, "--exclude="+literal.Replace(path))
	}
	for _, name := range b.Volumes {
		args = append(args, filepath.Join(r.dataDir, name))
	}
	r.progress.setBytes("saving", 0, b.Size)
	c := &call{onMessage: func(m message) {
		if m.Type == "summary" {
			b.ID, b.Size, r.result.Uploaded = m.SnapshotID, m.Size, m.Uploaded
		} else if m.BytesDone < b.Size {
			r.progress.setBytes("saving", m.BytesDone, b.Size)
		} else {
			r.progress.set("all files are read; waiting for the store")
		}
	}}
	err := r.locking(ctx, c, args...)
	if c.exitCode == exitPartial {
		c.skipped, err = true, c.explain(errUnreadable, c.errors...)
	}
	if !c.skipped {
		return err
	}
	if left := r.withdraw(ctx, b.Time); left != nil {
		return fmt.Errorf("%w; do not restore a backup of %s, whose %w: %w", err, b.Time.Format(time.RFC3339), errNotWithdrawn, left)
	}
	return err
}

// withdraw removes the incomplete backup of a time, if restic has stored it before the interrupt arrived. If a lock or an append-only
// store prevents that, a note marks it. The note has an early time, so that it is never restic's "latest".
func (r *run) withdraw(ctx context.Context, at time.Time) error {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), withdrawTimeout)
	defer stop()
	found, err := r.list(ctx)
	i := slices.IndexFunc(found.backups, func(b backup) bool { return b.Time.Equal(at) })
	if err != nil || i < 0 {
		return err
	}
	b := found.backups[i]
	if r.restic(ctx, &call{}, "forget", b.ID) == nil {
		return nil
	}
	return r.writeNote(ctx, tagIncomplete, "The snapshot "+b.ID+" lacks files.\n", time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC), tagIncomplete+"="+b.ID)
}

// writeNote stores a snapshot whose tags say something about a backup, because an append-only store cannot change the tags of that
// backup. The only file of the note has a text for people.
func (r *run) writeNote(ctx context.Context, file, text string, at time.Time, tags ...string) error {
	return r.locking(ctx, &call{input: text}, "backup", "--force", "--stdin", "--stdin-filename="+file, "--host="+host, timeFlag(at), "--tag="+strings.Join(tags, ","))
}

func timeFlag(at time.Time) string { return "--time=" + at.Format(time.DateTime+".999999999") }
