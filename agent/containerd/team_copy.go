package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/tarcopy"
)

// maxTeamCopies limits the copies of one team that run at the same time, because the start of each takes memory and threads
// outside of the task. A further one waits.
const maxTeamCopies = 16

// OpenCopy returns the files of a running container for a copy, which must end before ctx. team is the name of the task's team, or
// empty. A copy for a team runs within the limits of the task. OpenCopy returns [exec.ErrGone] if the container does not run.
func (r *Runtime) OpenCopy(ctx context.Context, task id.ID, team string) (tarcopy.Copier, error) {
	if team == "" {
		return r.OpenRoot(ctx, task)
	}
	stored, _ := r.copies.LoadOrStore(team, make(chan struct{}, maxTeamCopies))
	slots := stored.(chan struct{})
	select {
	case slots <- struct{}{}:
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for one of the %d copies of team %s on this node to end: %w", maxTeamCopies, team, ctx.Err())
	}
	child, err := r.copyChild(ctx, task)
	if err != nil {
		<-slots
		return nil, err
	}
	return &teamCopy{ctx, child, slots}, nil
}

func (r *Runtime) copyChild(ctx context.Context, task id.ID) (c tarcopy.Child, err error) {
	pid, err := r.firstProcess(ctx, task)
	if err != nil {
		return c, err
	}
	fd, err := unix.PidfdOpen(int(pid), 0) // before rootOf, which checks the id
	if errors.Is(err, unix.ESRCH) {
		err = exec.ErrGone
	}
	if err != nil {
		return c, r.wrapError(openingRoot+task.String(), err)
	}
	c.Container, c.Cgroups = os.NewFile(uintptr(fd), "pidfd"), copyCgroups(cgroupRoot, r.cgroup(task))
	if c.Tree, err = r.rootOf(pid, task); err != nil {
		return c, errors.Join(err, c.Container.Close())
	}
	return c, nil
}

// copyCgroups returns the directories of a task's cgroup that count its memory, its time and its use of disks.
func copyCgroups(root, group string) (dirs []string) {
	if unified(root) {
		return []string{filepath.Join(root, group)}
	}
	for _, controller := range []string{"memory", "cpu", "cpuacct", "blkio"} {
		if exists(filepath.Join(root, controller)) {
			dirs = append(dirs, filepath.Join(root, controller, group))
		}
	}
	return dirs
}

// A teamCopy holds one of the slots of its team until Close.
type teamCopy struct {
	ctx   context.Context //nolint:containedctx // that of the copy
	child tarcopy.Child
	slots chan struct{}
}

func (c *teamCopy) Archive(to io.Writer, name string, follow bool, begin func(tarcopy.Source) error) error {
	return c.child.Archive(c.ctx, to, name, follow, begin)
}

func (c *teamCopy) Extract(from io.Reader, to string, source *tarcopy.Source, owner bool) error {
	return c.child.Extract(c.ctx, from, to, source, owner)
}

func (c *teamCopy) Close() error {
	<-c.slots
	return errors.Join(c.child.Tree.Close(), c.child.Container.Close())
}
