package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The end of a task only marks its anonymous volumes. Run then deletes those that the task has not written. It keeps each
// of the others under a name that begins with that of the service, so that the copy belongs to the team of the service.

// keptInterval is the time between two looks at the kept copies, and between two attempts after an error.
const keptInterval = time.Minute

// An owner is the slot for whose task an anonymous volume was created.
type owner struct {
	Service string `json:"service"`
	Slot    uint64 `json:"slot,omitempty"`
	// Target is the path in the container.
	Target string `json:"target"`
	// InTeam is true if a team owns the service.
	InTeam bool `json:"in_team,omitempty"`
	// Beside is described at [exec.Volume].
	Beside []namedMount `json:"beside,omitempty"`
	// Misplaced is true if the last check has found data in the volume, and none in a named volume beside it.
	Misplaced bool `json:"misplaced,omitempty"`
}

type namedMount struct {
	Name   string `json:"name"`
	Target string `json:"target"`
}

// ownerOf returns the zero value for a volume with a name.
func ownerOf(v exec.Volume) owner {
	if v.Name != "" {
		return owner{}
	}
	o := owner{Service: v.Service, Slot: v.Slot, Target: path.Clean(v.Target), InTeam: v.Team != nil}
	for _, named := range v.Beside {
		o.Beside = append(o.Beside, namedMount{named.Name, path.Clean(named.Target)})
	}
	return o
}

// keptName returns the name for the copy of the anonymous volume with the name. A team owns the names that continue one of
// its own with "_", and no team owns a name because of what follows a ".".
func (o owner) keptName(name string) string {
	separator := "."
	if o.InTeam {
		separator = "_"
	}
	kept := fmt.Sprintf("%s%s%d-kept-%.12s", o.Service, separator, o.Slot, name)
	if o.Service == "" || volumespec.ValidateName(kept) != nil {
		return name
	}
	return kept
}

// A keeping describes an anonymous volume that is kept after the end of its task.
type keeping struct {
	// Name is the name that the copy has, or is about to get.
	Name  string    `json:"name"`
	Since time.Time `json:"since"`
	Bytes uint64    `json:"bytes"`
	Files uint64    `json:"files"`
}

func (k keeping) until() time.Time    { return k.Since.Add(keepTime) }
func (k keeping) size() exec.DiskSize { return exec.DiskSize{Bytes: k.Bytes, Files: k.Files} }

// isKeepable reports whether a volume is anonymous, and has its data in the directory of the volumes.
func (r record) isKeepable() bool { return r.Anonymous && r.ID == "" && r.Options["device"] == "" }

func (r record) isKept() bool { return r.isKeepable() && r.Kept.Name != "" }

// keepForGood turns a kept copy into an ordinary volume with a name.
func (r *record) keepForGood() { r.Anonymous, r.Owner, r.Kept = false, owner{}, keeping{} }

// keptMessage returns nil unless the volume is a kept copy.
func (r record) keptMessage() *modelv1.KeptCopy {
	if !r.isKept() {
		return nil
	}
	return &modelv1.KeptCopy{
		Service: r.Owner.Service, Slot: r.Owner.Slot, Target: r.Owner.Target, Size: int64(r.Kept.Bytes), //nolint:gosec // the size of a disk
		Since: r.Kept.Since.UnixNano(), Until: r.Kept.until().UnixNano(),
	}
}

// Run keeps the anonymous volumes that ended tasks have written, deletes them at their limits, and watches for data that tasks
// write to the wrong volume. It returns when ctx ends.
func (m *Manager) Run(ctx context.Context, log *slog.Logger) {
	if err := m.deletions.open(log); err != nil {
		log.WarnContext(ctx, "reading the list of deleted volumes failed, beginning a new one", slog.Any("err", err))
	}
	wait.Notify(m.news)
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { m.watchMisplaced(ctx) })
	for {
		kept, err := m.tidy(ctx, time.Now())
		if err != nil && ctx.Err() == nil {
			log.WarnContext(ctx, "keeping or deleting the anonymous volumes of ended tasks failed, will retry", slog.Any("err", err))
		}
		var again <-chan time.Time
		if kept > 0 || err != nil {
			again = time.After(keptInterval)
		}
		select {
		case <-ctx.Done():
			return
		case <-m.ended:
		case <-again:
		}
	}
}

// tidy settles the anonymous volumes of ended tasks, and applies the limits at the time now. It returns how many copies it has found.
func (m *Manager) tidy(ctx context.Context, now time.Time) (int, error) {
	names, err := m.names()
	errs := []error{err}
	var copies []keptCopy
	for _, name := range names {
		r, err := m.read(name)
		if err != nil || !r.isKeepable() { // the commands for volumes report a damaged record
			continue
		}
		if r.Kept.Name != name {
			if r, err = m.settle(ctx, name, now); err != nil {
				errs = append(errs, fmt.Errorf("volume %s: %w", name, err))
				continue
			}
		}
		if r.isKept() {
			copies = append(copies, keptCopy{r.Kept.Name, r})
		}
	}
	if len(copies) > 0 {
		errs = append(errs, m.applyLimits(ctx, copies, now))
	}
	return len(copies), errors.Join(append(errs, m.deletions.save())...)
}

// settle deletes or keeps an anonymous volume, unless a task still runs with it. It returns the record of the kept copy, or
// the zero value. It completes an interrupted call.
func (m *Manager) settle(ctx context.Context, name string, now time.Time) (record, error) {
	leave, err := m.locks.Lock(ctx, name)
	if err != nil {
		return record{}, err
	}
	defer leave()
	r, err := m.read(name)
	if err != nil || !r.isKeepable() {
		return record{}, ignoreNotExist(err)
	}
	if runs, err := m.runsWith(name); err != nil || runs {
		return record{}, ignoreNotExist(err) // Detach has just removed a task, and wakes Run again
	}
	if !r.isKept() {
		if !m.isWritten(ctx, name, r) {
			return record{}, m.delete(name, r)
		}
		size, _ := measureDir(ctx, m.path(name, dataDir)) // a copy with a file that cannot be read is kept too
		if err := ctx.Err(); err != nil {
			return record{}, err
		}
		r.Kept = keeping{Name: r.Owner.keptName(name), Since: now.UTC(), Bytes: size.Bytes, Files: size.Files}
		if err := m.write(name, r); err != nil {
			return record{}, err
		}
	}
	if err := m.releaseSource(name); err != nil || r.Kept.Name == name {
		return r, err
	}
	if err := os.Rename(m.path(name), m.path(r.Kept.Name)); err != nil {
		return record{}, err
	}
	return r, nil // after a crash that undoes the rename, the next call repeats it
}

func ignoreNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// applyLimits deletes the copies that are beyond the limits at the time now.
func (m *Manager) applyLimits(ctx context.Context, copies []keptCopy, now time.Time) error {
	free, err := m.freeSpace(m.dir)
	if err != nil {
		return err
	}
	for _, v := range planDeletions(copies, free, now) {
		if failed := m.deleteKept(ctx, v, now); failed != nil {
			err = errors.Join(err, fmt.Errorf("delete volume %s: %w", v.name, failed))
		}
	}
	return err
}

// deleteKept deletes a copy, unless somebody has chosen or removed it in the meantime.
func (m *Manager) deleteKept(ctx context.Context, v verdict, now time.Time) error {
	leave, err := m.locks.Lock(ctx, v.name)
	if err != nil {
		return err
	}
	defer leave()
	r, err := m.read(v.name)
	if err != nil || !r.isKept() {
		return ignoreNotExist(err)
	}
	if err := m.checkDisks(v.name, r); err != nil {
		return err
	}
	return m.deleteWritten(ctx, v, r, now)
}

// deleteWritten records the deletion of an anonymous volume with written data, and then deletes the volume. The caller holds its lock.
func (m *Manager) deleteWritten(ctx context.Context, v verdict, r record, now time.Time) error {
	m.deletions.add(ctx, deletion{
		Name: v.name, Service: r.Owner.Service, Slot: r.Owner.Slot, Target: r.Owner.Target, Bytes: r.Kept.Bytes, Reason: v.reason, At: now.UTC(),
	})
	unsaved := m.deletions.save() != nil // on a full disk, the deletion makes room for its record
	wait.Notify(m.news)
	err := m.delete(v.name, r)
	if unsaved {
		wait.Notify(m.ended)
	}
	return err
}

// freeSpace returns the bytes and inodes that the disk of a directory has left.
func freeSpace(dir string) (exec.DiskSize, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return exec.DiskSize{}, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	free := exec.DiskSize{Bytes: st.Bavail * uint64(st.Bsize), Files: st.Ffree} //nolint:gosec // never negative
	if st.Files == 0 {                                                          // Btrfs has no fixed number of inodes
		free.Files = math.MaxInt64
	}
	return free, nil
}
