package containerd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	osexec "os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	tasksapi "github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/prometheus/procfs"

	"github.com/skep-project/skep/agent/detached"
)

// runcStates is the directory in which runc stores its state of the containers, by containerd's namespace. It is the
// same for every containerd of the host.
const runcStates = "/run/containerd/runc"

// creatingFile exists in the directory of a task while its process is being created. If the creation had no answer,
// the file remains.
const creatingFile = "creating"

// createProcess creates the container's process without starting it. It first removes what an earlier creation without
// an answer has left: containerd forgets such a process, but runc refuses a second one with the same id.
func (c *controller) createProcess(ctx context.Context, create func() (client.Task, error)) (task client.Task, err error) {
	if err := c.removeUnanswered(ctx); err != nil {
		return nil, err
	}
	marker := filepath.Join(c.taskDir(c.ContainerID()), creatingFile)
	// On a full disk, the next attempt still finds the remains of runc.
	_ = os.WriteFile(marker, nil, 0o600)
	err = c.launches.do(ctx, c.spec.Service, func() (err error) {
		task, err = create()
		return err
	})
	if err == nil || refusedByRunc(err) {
		_ = os.Remove(marker) // if this fails, the next attempt or Remove looks for remains and finds nothing
	}
	return task, err
}

// removeUnanswered removes the process of a creation without an answer: containerd's task, the shim, and runc's
// container. Each of them can exist without the others. The caller knows that the process was never started.
func (c *controller) removeUnanswered(ctx context.Context) error {
	marker := filepath.Join(c.taskDir(c.ContainerID()), creatingFile)
	if !exists(marker) && !exists(c.runcState()) {
		return nil
	}
	what := "remove the remains of an earlier start of container " + c.ContainerID()
	_, err := c.client.TaskService().Delete(ctx, &tasksapi.DeleteTaskRequest{ContainerID: c.ContainerID()})
	if err := ignoreNotFound(errgrpc.ToNative(err)); err != nil {
		return c.wrapError(what, err)
	}
	if err := c.killShims(); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	if err := c.deleteRuncState(ctx); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	if err := os.Remove(marker); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// runcState returns the directory of runc's state of the container.
func (c *controller) runcState() string {
	return filepath.Join(runcStates, c.cfg.Namespace, c.ContainerID())
}

// killShims kills the shims of the container. runc ends with the shim that runs it.
func (c *controller) killShims() error {
	processes, err := procfs.AllProcs()
	if err != nil {
		return err
	}
	for _, process := range processes {
		if !c.isShim(process) {
			continue
		}
		p, err := detached.Open(process.PID)
		if err != nil {
			continue // it has ended
		}
		if c.isShim(process) { // another process can have got the pid
			err = p.Signal(syscall.SIGKILL)
		}
		p.Release()
		if err != nil {
			return fmt.Errorf("kill the shim %d: %w", process.PID, err)
		}
	}
	return nil
}

// isShim reports whether a process is a shim of the container.
func (c *controller) isShim(p procfs.Proc) bool {
	args, _ := p.CmdLine() // none for a thread of the kernel, and for a process that has ended
	return len(args) > 0 && isShimOf(args, c.cfg.Namespace, c.ContainerID())
}

func isShimOf(args []string, namespace, container string) bool {
	value := func(flag string) string {
		if i := slices.Index(args, flag); i > 0 && i+1 < len(args) {
			return args[i+1]
		}
		return ""
	}
	return filepath.Base(args[0]) == "containerd-shim-runc-v2" && value("-namespace") == namespace && value("-id") == container
}

// deleteRuncState makes runc kill and delete its container, if it has one.
func (c *controller) deleteRuncState(ctx context.Context) error {
	if !exists(c.runcState()) {
		return nil
	}
	runc, err := c.findRunc()
	if err != nil {
		return err
	}
	cmd := osexec.CommandContext(ctx, runc, "--root", filepath.Dir(c.runcState()), "delete", "--force", c.ContainerID())
	if out, err := cmd.CombinedOutput(); err != nil && exists(c.runcState()) {
		return fmt.Errorf("%s delete: %w: %s", runc, err, bytes.TrimSpace(out))
	}
	return nil
}

// findRunc returns the runc that containerd uses: the first one in containerd's PATH.
func (r *Runtime) findRunc() (string, error) {
	environ, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", Listener(r.cfg.Address)))
	if err != nil {
		return "", fmt.Errorf("find runc: %w", err)
	}
	for _, variable := range strings.Split(string(environ), "\x00") {
		path, ok := strings.CutPrefix(variable, "PATH=")
		if !ok {
			continue
		}
		for _, dir := range filepath.SplitList(path) {
			if found, err := osexec.LookPath(filepath.Join(dir, "runc")); err == nil && filepath.IsAbs(found) {
				return found, nil
			}
		}
	}
	return "", errors.New("find runc: it is not in the PATH of containerd")
}

// status returns the state of the container's process. A shim whose runc was killed after it had started the process
// reports it as created until its end; runc's state is correct then.
func (r *Runtime) status(ctx context.Context, task client.Task) (client.Status, error) {
	s, err := task.Status(ctx)
	if err == nil && s.Status == client.Created && r.startedUnnoticed(task.ID()) {
		s.Status = client.Running
	}
	return s, err
}

// startedUnnoticed reports whether runc has started a container that its shim reports as created. Until the start, a
// pipe exists in runc's state.
func (r *Runtime) startedUnnoticed(container string) bool {
	state := filepath.Join(runcStates, r.cfg.Namespace, container)
	return exists(filepath.Join(state, "state.json")) && !exists(filepath.Join(state, "exec.fifo"))
}

// killUnnoticed kills an additional process that runc has started although its shim got no answer. The shim does not know
// the process then, but runc has written its pid to a file in the shim's directory.
func (p *process) killUnnoticed(id string) {
	shim, err := parentOf(p.task.Pid())
	if err != nil {
		return // the container has ended
	}
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/cwd/%s.pid", shim, id))
	if err != nil {
		return // runc has not started it
	}
	if pid, err := strconv.Atoi(strings.TrimSpace(string(data))); err == nil {
		_ = p.kill(pid) // if this fails, the process ends with its container
	}
}

// refusedByRunc reports whether runc itself refused to create a container, so that another attempt would fail too. If a
// time limit or the kernel ended runc, or something is left of an earlier attempt, the container is not the reason. The
// shim returns all these errors as text.
func refusedByRunc(err error) bool {
	_, reason, refused := strings.Cut(err.Error(), "runc create failed: ")
	return refused && !strings.Contains(reason, "container with given ID already exists") && !strings.Contains(reason, "container's cgroup is not empty")
}
