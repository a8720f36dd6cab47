package worker

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/agent/exec"
)

// StopWithHost stops all containers because the host shuts down: those with data after their clients, then those of global services, and node
// plugins last, each with its own signal and grace period. It returns when they have ended and their states are
// journaled and reported, or with an error when ctx ends. The worker starts no task after
// this call.
func (w *Worker) StopWithHost(ctx context.Context) error {
	w.mu.Lock()
	w.hostStops = true
	var replicated, withData, global, plugins []*running
	for _, r := range w.runners {
		switch launched := r.runner.Progress().Launched; {
		case r.spec.Slot != 0 && launched && len(r.spec.Pins)+len(r.spec.ClusterVolumes) > 0:
			withData = append(withData, r)
		case r.spec.Slot != 0 || !launched:
			replicated = append(replicated, r)
		case r.spec.Template.GetContainer().GetCsiNode() != "":
			plugins = append(plugins, r)
		default:
			global = append(global, r)
		}
	}
	count := len(w.runners)
	w.mu.Unlock()
	w.cfg.ClusterVolumes.StopWithHost()
	w.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "stopping all tasks of this node", slog.Int("tasks", count))
	beforeGlobal, cancel := context.WithTimeout(ctx, globalDelayLimit)
	defer cancel()
	beforeData, cancel := context.WithTimeout(ctx, dataDelayLimit)
	defer cancel()
	_ = stopRunners(beforeData, replicated) // each call also waits for the rest of the one before
	replicated = append(replicated, withData...)
	_ = stopRunners(beforeGlobal, replicated)
	if err := stopRunners(ctx, append(global, replicated...)); err != nil {
		return err
	}
	if err := stopRunners(ctx, plugins); err != nil {
		return err
	}
	return w.stopOthers(ctx)
}

// These limit how long the tasks with data and those of global services wait for the others. The shutdown has a time limit too.
const (
	dataDelayLimit   = 30 * time.Second
	globalDelayLimit = 2 * time.Minute
)

func stopRunners(ctx context.Context, all []*running) error {
	for _, r := range all {
		r.runner.StopWithHost()
	}
	for _, r := range all {
		select {
		case <-r.done:
		case <-ctx.Done():
			return fmt.Errorf("stop tasks: %w", ctx.Err())
		}
	}
	return nil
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
