package worker

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/task"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/wait"
)

const (
	// sweepPause is the least time between two lists of the containers.
	sweepPause = 200 * time.Millisecond
	// pausePerList is the least pause as a multiple of the time that the last list took, up to sweepBackoff.Max. A list queries
	// the process of each container, and each removal wakes the sweep. Without the pause, the lists of a node with
	// hundreds of containers take CPU time away from the removals.
	pausePerList = 9
	// journalRetry is the pause between attempts to write a journal that cannot be
	// written.
	journalRetry = 5 * time.Second
	// silentRelist replaces the relist period while a shim is silent, so that a slow one has many chances to answer.
	silentRelist = 3 * time.Second
	// maxCleanups limits the containers that are stopped or removed at once.
	maxCleanups = 16
)

// sweepBackoff has the pauses after the runtime did not answer. Long pauses do no harm,
// because the runners also query the runtime.
var sweepBackoff = wait.Backoff{First: time.Second, Max: 8 * time.Second}

// sweepLoop compares the containers with the assigned set: when it is woken, and once
// each relist period to cover missed events.
func (w *Worker) sweepLoop(ctx context.Context) {
	var acts sync.WaitGroup
	defer acts.Wait()
	slots := make(chan struct{}, maxCleanups)
	pause := sweepBackoff.First
	for {
		began, least := time.Now(), sweepPause
		again, err := w.sweepOnce(ctx, &acts, slots)
		if err == nil {
			pause, least = sweepBackoff.First, min(max(sweepPause, pausePerList*time.Since(began)), sweepBackoff.Max)
		} else {
			if pause == sweepBackoff.First && ctx.Err() == nil { // logged once until the runtime answers again
				w.cfg.Log.LogAttrs(ctx, exec.LogLevel(err), "listing the containers failed, will retry", slog.Any("err", err))
			}
			again, pause = min(w.cfg.Relist, pause), sweepBackoff.Next(pause)
		}
		if w.commit(w.journal.queue()); w.journal.Failure() != nil { // journalChanged logs it
			again = min(again, journalRetry)
		}
		if !sleep(ctx, least) {
			return
		}
		timer := time.NewTimer(again - least)
		select {
		case <-ctx.Done():
		case <-w.sweep:
		case <-timer.C:
		}
		timer.Stop()
		if ctx.Err() != nil {
			return
		}
	}
}

// sweepOnce lists the containers once and starts the needed actions. It returns the
// longest time until the next list, or an error if the runtime did not answer.
func (w *Worker) sweepOnce(ctx context.Context, acts *sync.WaitGroup, slots chan struct{}) (again time.Duration, err error) {
	found, err := w.cfg.Runtime.List(ctx)
	if err != nil {
		return 0, err
	}
	todo, again := w.planSweep(found, time.Now())
	for _, d := range todo.recheck {
		d.Recheck()
	}
	for _, c := range todo.cleanups {
		acts.Go(func() { w.cleanUp(ctx, slots, c) })
	}
	return again, nil
}

// cleanup is a container to stop, and to remove if no assigned task owns it.
type cleanup struct {
	exec.Container
	remove bool
}

// sweepPlan holds the actions that one list of the containers requires.
type sweepPlan struct {
	recheck  []*task.Runner
	cleanups []cleanup
}

// planSweep compares the containers with the assigned set and marks those to remove or
// stop. It keeps a container without an assigned task in three cases: a runner still uses
// it, its task may be newer than the set, or the hold after a change of history is not
// over.
func (w *Worker) planSweep(found []exec.Container, now time.Time) (plan sweepPlan, again time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	again = w.cfg.Relist
	leftovers := false
	listed := make(map[id.ID]bool, len(found))
	for _, c := range found {
		listed[c.Task] = true
		a, r := w.tasks[c.Task], w.runners[c.Task]
		if r != nil {
			r.clocks.shim.set(c.Silent)
		}
		if c.Silent {
			again = min(again, silentRelist)
		}
		switch {
		case w.removing[c.Task]:
			leftovers = leftovers || a == nil && c.Running
		case r != nil:
			leftovers = leftovers || a == nil && c.Running
			if r.runner.IsWaiting() && c.Started && !c.Running {
				plan.recheck = append(plan.recheck, r.runner)
			}
		case a != nil && taskstate.Terminal(a.status.GetState()) && c.Running:
			w.removing[c.Task] = true
			plan.cleanups = append(plan.cleanups, cleanup{Container: c})
		case a != nil:
		case w.history.IsZero() || c.CreatedIndex > w.index:
		case now.Before(w.hold):
			again = min(again, w.hold.Sub(now))
			leftovers = leftovers || c.Running
		default:
			leftovers = leftovers || c.Running
			w.removing[c.Task] = true
			plan.cleanups = append(plan.cleanups, cleanup{Container: c, remove: true})
		}
	}
	for t, r := range w.runners {
		if !listed[t] && r.runner.IsWaiting() {
			plan.recheck = append(plan.recheck, r.runner)
		}
	}
	if leftovers != w.leftovers {
		w.leftovers = leftovers
		notify(w.wake)
	}
	return plan, again
}

// cleanUp stops a container, and removes it if no assigned task owns it. After a failure,
// the next list finds the container again.
func (w *Worker) cleanUp(ctx context.Context, slots chan struct{}, d cleanup) {
	defer w.cleanedUp(d.Task)
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-ctx.Done():
		return
	}
	c := w.controller(d.Container)
	err := c.Shutdown(ctx)
	if err == nil && d.remove {
		if err = c.Remove(ctx); err == nil {
			notify(w.sweep) // it may have been the last leftover
		}
	}
	if err != nil && ctx.Err() == nil {
		w.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "stopping or removing an unneeded container failed, will retry",
			slog.String("container", d.ID), slog.String("task", d.Task.String()), slog.Any("err", err))
		time.AfterFunc(sweepBackoff.Max, func() { notify(w.sweep) }) // the disk may have room again before the next list
	}
}

func (w *Worker) cleanedUp(t id.ID) {
	w.mu.Lock()
	delete(w.removing, t)
	back := w.tasks[t] != nil
	w.mu.Unlock()
	if back {
		notify(w.wake)
	}
}

// sleep waits for d and returns false if ctx ended before.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}
