// Package snapshot writes the files of the snapshot of a volume.
//
// A [Copier] copies volumes while containers write to them, and then once more while these are frozen:
//
//	c.Add(volume, dir)
//	err = c.Approach(ctx)
//	… // freeze the writers
//	err = c.Finish(ctx)
//
// [Extract] makes a snapshot from an archive, and [Resembles] compares it with its volume. [Claims] record which snapshots
// are in use. Package agent/containerd finds the writers and mounts the result, and package agent/freezer pauses them.
//
// Invariants:
//   - No link is followed, and no device, pipe or socket is opened, whatever a container does to its volume meanwhile.
//   - Only this package changes the directory of a snapshot.
//   - A copy fails before it takes the reserve of its disk, see [volumespec.DiskReservePercent].
package snapshot

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxFiles limits the names in all volumes of a Copier, because each takes 150 to 400 bytes of memory. With more, the copy fails.
	maxFiles = 1_000_000
	// maxPasses limits the passes of Approach. Finish copies the rest.
	maxPasses = 5
	// shortPass is the duration of a pass that another one is not worth.
	shortPass = 20 * time.Millisecond
)

// A Copier copies directories in several passes. Each pass copies what has changed since the one before.
type Copier struct {
	trees    []*tree
	ids      *HighIDs
	clock    clock
	buffers  [2][]byte
	maxFiles int // the constant, except in tests

	// These describe the current pass.
	pass           int
	frozen         bool
	files, changes int
	space          int64
}

// NewCopier returns a Copier that adds the users and groups of the files to ids.
func NewCopier(ids *HighIDs) *Copier {
	return &Copier{ids: ids, clock: newClock(), maxFiles: maxFiles, buffers: [2][]byte{make([]byte, bufferSize), make([]byte, bufferSize)}}
}

// Add adds a directory to copy. The directory to must be empty.
func (c *Copier) Add(from, to string) {
	c.trees = append(c.trees, &tree{Copier: c, from: from, to: to, disk: disk{dir: to}, top: node{file: &file{}}})
}

// Approach copies the directories while they can change. It repeats that as long as the passes get shorter.
func (c *Copier) Approach(ctx context.Context) error {
	var before time.Duration
	for i := range maxPasses {
		began := time.Now()
		if err := c.copyAll(ctx); err != nil {
			return err
		}
		took := time.Since(began)
		stagnates := i > 0 && took > before/4*3
		if c.changes == 0 || took < shortPass || stagnates {
			break
		}
		before = took
	}
	return nil
}

// Finish makes the copies equal to the directories, which must not change meanwhile.
func (c *Copier) Finish(ctx context.Context) error {
	c.frozen = true
	return c.copyAll(ctx)
}

// Space returns the bytes that the copies do not share with the directories.
func (c *Copier) Space() int64 { return c.space }

func (c *Copier) copyAll(ctx context.Context) error {
	c.pass++
	c.files, c.changes, c.space = 0, 0, 0
	c.clock.beginPass()
	for _, t := range c.trees {
		err := t.copy(ctx)
		if isChange(err) {
			return fmt.Errorf("%w: another program uses the volume during the pause; try again after its end", err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// errChanged means that a file was replaced or shortened during its copy.
var errChanged = errors.New("it has changed")

// isChange reports whether an error comes from a program that uses the volume. EWOULDBLOCK is for a file with a lease.
func isChange(err error) bool {
	for _, change := range [...]error{errChanged, unix.ENOENT, unix.ENOTDIR, unix.ELOOP, unix.ENODATA, unix.ESTALE, unix.EWOULDBLOCK} {
		if errors.Is(err, change) {
			return true
		}
	}
	return false
}
