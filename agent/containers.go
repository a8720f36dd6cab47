package agent

import (
	"context"
	"errors"

	"github.com/skep-project/skep/agent/worker"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// ErrNotRunning means that the agent has not read its journal yet, or has stopped.
var ErrNotRunning = errors.New("the agent is not running")

// IsStarting reports whether the container of a task is being started, or is not healthy yet.
func (a *Agent) IsStarting(task id.ID) bool {
	w, _ := a.components()
	return w != nil && w.IsStarting(task)
}

// TeamOf returns the name of a task's team, which is empty for none, and whether the task is assigned to this node.
func (a *Agent) TeamOf(task id.ID) (team string, assigned bool) {
	w, _ := a.components()
	if w == nil {
		return "", false
	}
	return w.TeamName(task)
}

// Containers returns the containers of this node and their networks, or [ErrNotRunning]. It needs no manager.
func (a *Agent) Containers() ([]worker.Container, []*dispatchv1.Network, error) {
	w, _ := a.components()
	if w == nil {
		return nil, nil, ErrNotRunning
	}
	return w.Containers(), w.Networks(), nil
}

// WatchEvents is [worker.Worker.WatchEvents], or returns [ErrNotRunning].
func (a *Agent) WatchEvents(ctx context.Context, send func([]worker.Event) error) error {
	w, _ := a.components()
	if w == nil {
		return ErrNotRunning
	}
	return w.WatchEvents(ctx, send)
}
