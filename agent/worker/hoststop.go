package worker

import (
	"context"
	"fmt"
	"log/slog"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/agent/exec"
)

// StopWithHost stops all containers because the host shuts down: all at once, each with
// its own signal and grace period. It returns when they have ended and their states are
// journaled and reported, or with an error when ctx ends. The worker starts no task after
// this call.
func (w *Worker) StopWithHost(ctx context.Context) error {
	w.mu.Lock()
	w.hostStops = true
	var ends []<-chan struct{}
	for _, r := range w.runners {
		r.runner.StopWithHost()
		ends = append(ends, r.done)
	}
	w.mu.Unlock()
	w.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "stopping all tasks of this node", slog.Int("tasks", len(ends)))
	for _, done := range ends {
		select {
		case <-done:
		case <-ctx.Done():
			return fmt.Errorf("stop tasks: %w", ctx.Err())
		}
	}
	return w.stopOthers(ctx)
}

// stopOthers stops the containers without a runner, such as those of a task that is not
// yet removed.
func (w *Worker) stopOthers(ctx context.Context) error {
	found, err := w.cfg.Runtime.List(ctx)
	if err != nil {
		return fmt.Errorf("stop other containers: %w", err)
	}
	var g errgroup.Group // a failure must not end the other stops
	for _, c := range found {
		if c.Running {
			g.Go(func() error { return w.controller(c).Shutdown(ctx) })
		}
	}
	if err := g.Wait(); err != nil {
		return fmt.Errorf("stop other containers: %w", err)
	}
	return nil
}

// controller returns the controller of a container whose template may be unknown.
func (w *Worker) controller(c exec.Container) exec.Controller {
	return w.cfg.Runtime.Task(exec.Spec{
		Cluster: w.cfg.Cluster, Node: w.cfg.Node, Task: c.Task, Service: c.Service, CreatedIndex: c.CreatedIndex,
	})
}
