package worker

import (
	"context"
	"errors"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
)

// continuing is the controller of a task that may become one that only continues its container, because the managers
// or this node have returned to an earlier state (see Assignment in dispatch.proto). Such a task never starts a container.
type continuing struct {
	exec.Controller
	only func() bool // reports whether the task only continues
}

func (c continuing) Prepare(ctx context.Context) error {
	if c.only() {
		return c.check(ctx)
	}
	return c.Controller.Prepare(ctx)
}

func (c continuing) PrepareHeld(ctx context.Context) error {
	if c.only() {
		return c.check(ctx)
	}
	return c.Controller.PrepareHeld(ctx)
}

func (c continuing) Start(ctx context.Context) error {
	if c.only() {
		if err := c.check(ctx); err != nil {
			return err
		}
	}
	return c.Controller.Start(ctx)
}

// check returns exec.ErrOrphaned if the container was never started or does not exist.
func (c continuing) check(ctx context.Context) error {
	h, err := c.Health(ctx)
	if errors.Is(err, exec.ErrGone) || err == nil && h.StartedAt.IsZero() {
		return exec.ErrOrphaned
	}
	return err
}

// onlyContinues reports whether a task must not start a container.
func (w *Worker) onlyContinues(t id.ID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	a := w.tasks[t]
	if a == nil {
		return false
	}
	// A runner cannot hold a task that has reached STARTING.
	return a.assignment.GetOnlyContinue() || w.awaitsGenerations(a) && a.status.GetState() == taskstate.Starting
}
