// Package freezer pauses the cgroups of containers for a limited time.
//
// [Freezer.While] starts a detached process, which freezes the cgroups and thaws them at the limit or the end of the daemon.
// The daemon also thaws them, at the limit or the end of that process. If both are killed, the systemd unit and [ThawAll]
// find the cgroups by their links in the run directory.
//
// Package agent/containerd chooses the containers, and keeps starts, stops and other pauses away with a [Gate].
// containerd does not notice a pause.
//
// Invariants:
//   - A cgroup has a link as long as it can be frozen.
//   - While returns nil only if all cgroups were frozen during all of the work.
package freezer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/id"
)

var (
	// ErrTooLong means that the cgroups were thawed at the limit.
	ErrTooLong = errors.New("the pause has reached its limit")
	// ErrInterrupted means that a cgroup was thawed or removed before the limit.
	ErrInterrupted = errors.New("the pause ended early, because a container or the process that froze it has ended")
)

// linksDir is the directory of the links in the run directory. packaging/skep.service also names it.
const linksDir = "frozen"

// A Freezer pauses cgroups.
type Freezer struct {
	// RunDir is the run directory of the daemon. Required.
	RunDir string
	// CgroupPath is the cgroup of the detached process with cgroup v2. Empty means the daemon's.
	CgroupPath string
}

// A Pause describes one call of While. All fields are required.
type Pause struct {
	// Cgroups are directories of cgroup v2, or of the freezer of cgroup v1.
	Cgroups []string
	// Limit includes the time that the kernel needs to freeze them.
	Limit time.Duration
	// Thawed is called once, when no cgroup is frozen any more. The work can still wait for a disk then.
	Thawed func()
}

// While calls work while the cgroups are frozen, and returns the length of the pause. The context of work ends with the pause.
func (f Freezer) While(ctx context.Context, p Pause, work func(context.Context) error) (took time.Duration, err error) {
	groups, err := f.link(p.Cgroups)
	var c *child
	if err == nil {
		c, err = f.start(ctx, groups, p.Limit)
	}
	if err != nil {
		defer p.Thawed()
		return 0, fmt.Errorf("prepare the pause: %w", errors.Join(err, release(groups)))
	}
	began := time.Now()
	ctx, stop := context.WithTimeoutCause(ctx, p.Limit, ErrTooLong)
	defer stop()
	ctx, end := context.WithCancelCause(ctx)
	var thawing sync.WaitGroup
	var thawErr error
	thawing.Go(func() {
		defer p.Thawed()
		_ = c.process.Wait(ctx) // each result ends the pause
		end(ErrInterrupted)
		_ = thaw(groups) // release repeats it when the process cannot freeze any more
		took = time.Since(began)
		thawErr = errors.Join(c.process.Kill(), release(groups))
	})
	if err = c.freeze(); err == nil {
		err = work(ctx)
		err = cmp.Or(context.Cause(ctx), checkHeld(groups), err)
	}
	if errors.Is(err, ErrInterrupted) && time.Since(began) >= p.Limit {
		err = ErrTooLong
	}
	end(nil)
	thawing.Wait()
	return took, errors.Join(err, thawErr, c.conn.Close())
}

// link creates the links to cgroups. Their names are unique, so a delayed process cannot reach the cgroups of a later pause.
func (f Freezer) link(dirs []string) (groups []cgroup, err error) {
	if err := os.MkdirAll(filepath.Join(f.RunDir, linksDir), 0o700); err != nil {
		return nil, err
	}
	for _, dir := range dirs {
		link := filepath.Join(f.RunDir, linksDir, id.New().String())
		if err := os.Symlink(dir, link); err != nil {
			return groups, err
		}
		groups = append(groups, cgroup(link))
	}
	return groups, nil
}

// release thaws cgroups and removes their links.
func release(groups []cgroup) (err error) {
	if err := thaw(groups); err != nil {
		return err
	}
	for _, g := range groups {
		err = errors.Join(err, ignoreGone(os.Remove(string(g))))
	}
	return err
}

// ThawAll thaws the cgroups that an earlier daemon with this run directory has left frozen.
func ThawAll(runDir string) error {
	links, err := os.ReadDir(filepath.Join(runDir, linksDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var groups []cgroup
	for _, link := range links {
		groups = append(groups, cgroup(filepath.Join(runDir, linksDir, link.Name())))
	}
	return errors.Join(err, release(groups))
}
