package containerd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/exec"
)

// Shutdown waits until the container gets no new connections, sends the stop signal, waits for the
// grace period and then kills the container.
func (c *controller) Shutdown(ctx context.Context) error {
	leave, err := c.gate.Enter(ctx, c.ContainerID()) // a pause would use up the grace period
	if err != nil {
		return err
	}
	defer leave()
	ctx = c.withNamespace(ctx)
	found, labels, err := c.preventStart(ctx)
	if err != nil {
		return err
	}
	if found == nil {
		if err := c.stopForgotten(ctx); err != nil {
			return err
		}
		c.releaseImage(ctx)
		c.releaseEnded(ctx, c.ContainerID()) // a container that never ran has no exit that does it
		return nil
	}
	c.drain(ctx)
	stop, grace := c.stopSettings(labels)
	if c.signalledAt.Load() == nil {
		if done, err := c.signal(ctx, found, stop); err != nil || done {
			return err
		}
		c.signalledAt.Store(new(time.Now()))
	}
	graceCtx, cancel := context.WithDeadline(ctx, c.signalledAt.Load().Add(grace))
	defer cancel()
	_, err = c.Wait(graceCtx)
	switch {
	case err == nil || errors.Is(err, exec.ErrGone):
		return nil
	case graceCtx.Err() == nil || ctx.Err() != nil:
		return err
	}
	return c.kill(ctx, found)
}

// drain waits until the container gets no new connections. A failure does not keep the container
// from stopping.
func (c *controller) drain(ctx context.Context) {
	if c.cfg.Network == nil {
		return
	}
	if err := c.cfg.Network.Drain(ctx, c.spec.Task); err != nil && ctx.Err() == nil {
		c.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "stopping a container that may still get new connections",
			slog.String("container", c.ContainerID()), slog.Any("err", err))
	}
}

// preventStart prevents any later start of the container. It returns the container if its process
// runs, and removes a process that was created but never started. If containerd cannot
// write the label, the container is stopped anyway: the agent does not start a task
// that it has stopped.
func (c *controller) preventStart(ctx context.Context) (client.Container, map[string]string, error) {
	leave, err := c.locks.Lock(ctx, c.ContainerID())
	if err != nil {
		return nil, nil, err
	}
	defer leave()
	if err := c.unmountFiles(c.ContainerID()); err != nil { // after a start that a crash of the daemon interrupted
		c.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "unmounting the secrets and configs of a container failed, stopping it anyway",
			slog.String("container", c.ContainerID()), slog.Any("err", err))
	}
	found, labels, err := c.load(ctx)
	if errors.Is(err, exec.ErrGone) {
		return nil, nil, nil
	}
	if err != nil || exitOf(labels) != nil {
		return nil, nil, err
	}
	if err := c.forbidStart(ctx, found, labels); err != nil {
		return nil, nil, err
	}
	alive, err := c.isRunning(ctx, found)
	if err != nil || !alive {
		return nil, nil, err
	}
	return found, labels, nil
}

// forbidStart labels a container as shut down, unless an earlier attempt to stop it has done so.
func (c *controller) forbidStart(ctx context.Context, found client.Container, labels map[string]string) error {
	if labels[labelNoStart] != "" {
		return nil
	}
	_, err := found.SetLabels(ctx, map[string]string{labelNoStart: "true"})
	if err == nil {
		return nil
	}
	if !unwritable(ctx, err) {
		return c.wrapError("shut down container "+found.ID(), err)
	}
	c.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "labelling a container as shut down failed, stopping it anyway",
		slog.String("container", found.ID()), slog.Any("err", err))
	return nil
}

// isRunning reports whether a container has a running process, and deletes an ended one. The
// caller holds the container's lock.
func (c *controller) isRunning(ctx context.Context, found client.Container) (bool, error) {
	what := "shut down container " + found.ID()
	task, err := found.Task(ctx, nil)
	switch {
	case noTask(err):
		return false, c.removeUnanswered(ctx)
	case err != nil:
		return false, c.wrapError(what, err)
	}
	status, err := c.status(ctx, task)
	switch {
	case err != nil:
		return false, c.wrapError(what, ignoreNotFound(err))
	case status.Status == client.Stopped:
		_, err := c.recordExitLocked(ctx, found, exitAt(status))
		return false, err
	case status.Status == client.Created:
		return false, c.wrapError(what, c.deleteProcess(ctx, found, client.WithProcessKill))
	}
	return true, nil
}

// stopSettings returns the container's stop signal and grace period from its labels. If the
// template is known, the grace period comes from the template.
func (c *controller) stopSettings(labels map[string]string) (syscall.Signal, time.Duration) {
	stop := syscall.SIGTERM
	if n, err := strconv.Atoi(labels[labelSignal]); err == nil && n > 0 {
		stop = syscall.Signal(n)
	}
	grace := c.spec.StopGrace()
	if c.spec.Template == nil {
		if d, err := time.ParseDuration(labels[labelGrace]); err == nil {
			grace = d
		}
	}
	return stop, grace
}

// signal sends a signal to the container's process. done is true if the process has
// ended.
func (c *controller) signal(ctx context.Context, found client.Container, sig syscall.Signal) (done bool, err error) {
	task, err := found.Task(ctx, nil)
	if err == nil {
		err = task.Kill(ctx, sig)
	}
	switch {
	case err == nil:
		return false, nil
	case errdefs.IsNotFound(err):
		return c.waitForExit(ctx)
	default:
		return false, c.wrapError(fmt.Sprintf("signal %v to container %s", sig, found.ID()), err)
	}
}

// waitForExit waits until the exit of a process that has just ended is stored.
func (c *controller) waitForExit(ctx context.Context) (bool, error) {
	_, err := c.Wait(ctx)
	if errors.Is(err, exec.ErrGone) {
		err = nil
	}
	return true, err
}

// kill kills the container and returns when its process has ended.
func (c *controller) kill(ctx context.Context, found client.Container) error {
	for {
		if done, err := c.signal(ctx, found, syscall.SIGKILL); err != nil || done {
			return err
		}
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		_, err := c.Wait(attempt)
		cancel()
		switch {
		case err == nil || errors.Is(err, exec.ErrGone):
			return nil
		case ctx.Err() != nil:
			return fmt.Errorf("kill container %s: %w", found.ID(), ctx.Err())
		case !errors.Is(err, context.DeadlineExceeded):
			return err
		}
	}
}

// Remove removes the container, its snapshot, its network namespace and its directory, or
// the remains of an interrupted creation.
func (c *controller) Remove(ctx context.Context) error {
	ctx = c.withNamespace(ctx)
	found, _, err := c.preventStart(ctx)
	if err == nil && found != nil {
		err = c.kill(ctx, found)
	}
	if err != nil {
		return err
	}
	leave, err := c.locks.Lock(ctx, c.ContainerID())
	if err != nil {
		return err
	}
	defer leave()
	if err := c.deleteContainer(ctx); err != nil {
		return err
	}
	if err := c.removeTaskFiles(ctx); err != nil {
		return fmt.Errorf("remove container %s: %w", c.ContainerID(), err)
	}
	return nil
}

// deleteContainer removes containerd's data of the container, or of one whose creation was
// interrupted.
func (c *controller) deleteContainer(ctx context.Context) error {
	what := "remove container " + c.ContainerID()
	found, _, err := c.load(ctx)
	gone := errors.Is(err, exec.ErrGone)
	if err == nil {
		err = c.deleteProcess(ctx, found)
	}
	if err != nil && !gone {
		return c.wrapError(what, err)
	}
	if err := c.removeUnanswered(ctx); err != nil {
		return err
	}
	if err := c.killShims(); err != nil { // of a process that the daemon was deleting when it was killed
		return c.wrapError(what, err)
	}
	if gone {
		return c.wrapError(what, c.removeSnapshot(ctx))
	}
	return c.wrapError(what, ignoreNotFound(found.Delete(ctx, client.WithSnapshotCleanup)))
}
