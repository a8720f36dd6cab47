package containerd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/containerd/containerd/v2/client"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/tarcopy"
)

// OpenRoot returns the root directory of a running container with all its mounts. It returns
// [exec.ErrGone] if the container does not run.
func (r *Runtime) OpenRoot(ctx context.Context, task id.ID) (*tarcopy.Tree, error) {
	pid, err := r.firstProcess(ctx, task)
	if err != nil {
		return nil, err
	}
	return r.rootOf(pid, task)
}

const openingRoot = "open the root directory of container "

// firstProcess returns the id of the first process of a running container.
func (r *Runtime) firstProcess(ctx context.Context, task id.ID) (uint32, error) {
	ctx = r.withNamespace(ctx)
	what := "find the first process of container " + task.String()
	found, err := r.client.LoadContainer(ctx, task.String())
	if err != nil {
		return 0, r.wrapError(what, err)
	}
	running, err := found.Task(ctx, nil)
	if err != nil {
		return 0, r.wrapError(what, err)
	}
	switch s, err := r.status(ctx, running); {
	case err != nil:
		return 0, r.wrapError(what, err)
	case s.Status != client.Running && s.Status != client.Paused:
		return 0, r.wrapError(what, exec.ErrGone)
	}
	return running.Pid(), nil
}

// rootOf returns the root directory of a process, if that belongs to the container of a task.
func (r *Runtime) rootOf(pid uint32, task id.ID) (*tarcopy.Tree, error) {
	root, err := tarcopy.OpenRoot(fmt.Sprintf("/proc/%d/root", pid))
	if err != nil {
		return nil, r.wrapError(openingRoot+task.String(), err)
	}
	root.IDs = r.ranges.Of(task)
	// The process may have ended, and another one got its id. Its root can be that of the host.
	if !inCgroup(pid, task) {
		return nil, errors.Join(exec.ErrGone, root.Close())
	}
	return root, nil
}

// inCgroup reports whether a process belongs to the container of a task.
func inCgroup(pid uint32, task id.ID) bool {
	groups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	return err == nil && bytes.Contains(groups, []byte("/"+task.String()))
}
