package containerd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/containerd/v2/client"

	"github.com/skep-project/skep/agent/exec"
)

// recheckInterval is the longest wait for containerd's exit event before the container is checked
// again. retry is the pause after containerd did not answer.
const (
	recheckInterval = time.Minute
	retryPause      = 250 * time.Millisecond
)

// Wait returns the container's exit. It continues during a restart of containerd: while
// that is down it asks the container's shim, because a restarted containerd does not know
// the exits it missed.
func (c *controller) Wait(ctx context.Context) (exec.Exit, error) {
	ctx = c.withNamespace(ctx)
	w := watch{controller: c}
	defer w.shim.close()
	for {
		end, err := w.poll(ctx)
		switch {
		case ctx.Err() != nil:
			return exec.Exit{}, ctx.Err()
		case err == nil && end != nil:
			c.endOutput()
			return *end, nil
		case errors.Is(err, exec.ErrGone):
			return exec.Exit{}, cmp.Or(c.stopForgotten(ctx), err)
		case err != nil && !exec.Unavailable(err):
			return exec.Exit{}, err
		}
	}
}

// watch is the state of one Wait.
type watch struct {
	*controller
	shim shim
	// pendingExit is the exit from the shim, until containerd can store it.
	pendingExit *exec.Exit
}

// poll checks the container's state and waits for the next change. If it returns neither
// an exit nor an error, the caller calls it again.
func (w *watch) poll(ctx context.Context) (*exec.Exit, error) {
	changed := w.started.next() // before the check, so that no start is missed
	found, labels, err := w.load(ctx)
	if err != nil {
		if exec.Unavailable(err) {
			w.pause(ctx)
		}
		return nil, err
	}
	if end := exitOf(labels); end != nil {
		w.releaseEnded(ctx, found.ID()) // if a former daemon was killed before, or stored an exit that containerd had missed
		return end, nil
	}
	if w.pendingExit != nil {
		return w.storeExit(ctx, found, *w.pendingExit)
	}
	task, err := found.Task(ctx, nil)
	switch {
	case noTask(err) && labels[labelStarted] != "":
		return w.missedExit(ctx, found)
	case noTask(err) && labels[labelNoStart] != "":
		return nil, fmt.Errorf("container %s was shut down before it started: %w", found.ID(), exec.ErrGone)
	case noTask(err):
		idle(ctx, changed, 2*time.Second)
		return nil, nil
	case err != nil:
		w.pause(ctx)
		return nil, nil
	}
	return w.follow(ctx, found, task, changed)
}

// missedExit returns the exit of a container whose process containerd does not know any more.
// The exit may have come from the shim, through this wait or through the daemon that
// restarted containerd (see RecordExits).
func (w *watch) missedExit(ctx context.Context, found client.Container) (*exec.Exit, error) {
	asking, stop := context.WithTimeout(ctx, time.Second)
	defer stop()
	if end := w.shim.wait(asking, found.ID()); end != nil {
		return w.storeExit(ctx, found, *end)
	}
	// The daemon that restarted containerd may still be storing the exit.
	<-asking.Done()
	labels, err := found.Labels(ctx)
	if err != nil {
		return nil, w.wrapError("container "+found.ID(), err)
	}
	w.releaseEnded(ctx, found.ID()) // the process that stored the exit can have died before
	if end := exitOf(labels); end != nil {
		return end, nil
	}
	return nil, fmt.Errorf("container %s has ended, but its exit is unknown: %w", found.ID(), exec.ErrGone)
}

// follow waits for the end of an existing process.
func (w *watch) follow(ctx context.Context, found client.Container, task client.Task, changed <-chan struct{}) (*exec.Exit, error) {
	status, err := w.status(ctx, task)
	switch {
	case err != nil:
		w.pause(ctx)
		return nil, nil
	case status.Status == client.Stopped:
		return w.storeExit(ctx, found, exitAt(status))
	case status.Status == client.Created:
		idle(ctx, changed, 2*time.Second)
		return nil, nil
	}
	w.shim.find(task.Pid())
	waiting, stop := context.WithTimeout(ctx, recheckInterval)
	defer stop()
	ended, err := task.Wait(waiting)
	if err != nil {
		return nil, w.wrapError("wait for container "+found.ID(), err)
	}
	// An event with an error means that containerd ended, not the container.
	if e := <-ended; e.Error() == nil {
		code, at, _ := e.Result()
		return w.storeExit(ctx, found, exec.Exit{Code: int32(code), At: at})
	}
	if waiting.Err() == nil {
		w.pause(ctx)
	}
	return nil, nil
}

func (w *watch) storeExit(ctx context.Context, found client.Container, end exec.Exit) (*exec.Exit, error) {
	end, err := w.recordExit(ctx, found, end)
	if err != nil {
		return nil, err
	}
	return &end, nil
}

// pause waits until containerd is queried again. Meanwhile it waits for the exit from the
// container's shim.
func (w *watch) pause(ctx context.Context) {
	ctx, stop := context.WithTimeout(ctx, retryPause)
	defer stop()
	if w.pendingExit == nil {
		w.pendingExit = w.shim.wait(ctx, w.ContainerID())
		if w.pendingExit != nil { // the cgroup may be deleted when containerd is back
			addOOMKills(w.pendingExit, oomKills(cgroupRoot, w.cgroup(w.spec.Task)))
		}
	}
	<-ctx.Done()
}

// idle waits until changed is closed or d has passed.
func idle(ctx context.Context, changed <-chan struct{}, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-changed:
	case <-t.C:
	}
}
