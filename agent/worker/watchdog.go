package worker

import (
	"bytes"
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/task"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	watchdogTick = time.Second
	// exitPatience is the time in which a runtime that works reports the end of a program.
	exitPatience = time.Second
	// faultPatience is the time after which the worker reports a fault, and stops containers without the runtime.
	faultPatience = 15 * time.Second
	// slowStep is the duration of a start or a stop from which its end shows that the node is overloaded, and still works.
	slowStep = 10 * time.Second
)

type cause = modelv1.UnresponsiveTask_Cause

// A clock measures how long a fault has lasted. It counts ticks, so the time in which the agent itself does not run is left out.
type clock struct {
	runs    bool
	elapsed time.Duration
}

// set starts the clock, or resets it.
func (c *clock) set(runs bool) {
	if c.runs = runs; !runs {
		c.elapsed = 0
	}
}

func (c *clock) tick() {
	if c.runs {
		c.elapsed += watchdogTick
	}
}

// taskClocks measure for how long a shim is silent, a task has been here without the end of its program, that program has ended,
// a stop lasts, and the runtime owes an answer.
type taskClocks struct{ shim, alive, ended, stop, step clock }

// A fault keeps the worker from observing a task.
type fault struct {
	cause   cause
	elapsed time.Duration
}

// SetRuntimeFault sets why the runtime has not finished its last probe. The zero cause means that it has.
func (w *Worker) SetRuntimeFault(why modelv1.UnresponsiveTask_Cause) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.runtimeFault = why
	w.runtimeClock.set(why != 0)
}

// A watchdog finds the tasks that the worker cannot observe, start or stop. It waits for no disk and no runtime.
type watchdog struct {
	*Worker
	writing    *batch // at the last tick
	writeClock clock
	// slowSteps has the tasks whose start or stop has taken slowStep, and sinceProgress is the time since such a step has ended.
	slowSteps     map[id.ID]bool
	sinceProgress time.Duration

	diskHangs bool
	reported  []*modelv1.UnresponsiveTask
}

// watchTasks runs the watchdog until ctx ends.
func (w *Worker) watchTasks(ctx context.Context) {
	wd := watchdog{Worker: w}
	for sleep(ctx, watchdogTick) {
		node := wd.nodeFault()
		wd.publish(ctx, node.cause == sickness.Disk, wd.checkTasks(node))
	}
}

// nodeFault returns the fault that all tasks have. It also commits the queued states: after a reboot without a runtime, only
// the journal shows which programs have run.
func (wd *watchdog) nodeFault() fault {
	writing, next := wd.journal.progress()
	if next != nil && wd.journal.Failure() == nil {
		wd.journal.commitSoon(next, wd.committed)
	}
	wd.writeClock.set(writing != nil && writing == wd.writing)
	wd.writeClock.tick()
	wd.writing = writing
	wd.mu.Lock()
	defer wd.mu.Unlock()
	if wd.runtimeClock.tick(); wd.writeClock.elapsed >= faultPatience {
		return fault{sickness.Disk, max(wd.writeClock.elapsed, wd.runtimeClock.elapsed)}
	}
	return fault{wd.runtimeFault, wd.runtimeClock.elapsed}
}

// checkTasks advances the clocks of all tasks, and returns those that are unresponsive.
func (wd *watchdog) checkTasks(node fault) (found []*modelv1.UnresponsiveTask) {
	wd.mu.Lock()
	runners := maps.Clone(wd.runners)
	wd.mu.Unlock()
	slow := make(map[id.ID]bool)
	for t, r := range runners {
		desired, assigned := wd.Desired(t)
		if status, _ := wd.status(t); !assigned || taskstate.Terminal(status.GetState()) {
			continue
		}
		progress := r.runner.Progress()
		if wd.cfg.ClusterVolumes.Waiting(t) != "" { // the runtime owes no answer yet
			progress.Launching, progress.Stopping = false, false
		}
		clocks, unwanted := wd.tickTask(r, progress), desired > taskstate.Complete && progress.Stopping
		u := clocks.judge(node, unwanted, wd.sinceProgress)
		if clocks.step.elapsed >= slowStep && !u.GetStuck() {
			slow[t] = true
		}
		if u.GetStuck() && unwanted {
			r.forceStop()
		}
		if clocks.step.runs {
			delete(wd.slowSteps, t)
		}
		if u != nil {
			u.Task = t.Bytes()
			found = append(found, u)
		}
	}
	if wd.sinceProgress += watchdogTick; len(wd.slowSteps) > 0 {
		wd.sinceProgress = 0
	}
	wd.slowSteps = slow
	return found
}

func (wd *watchdog) tickTask(r *running, progress task.Progress) taskClocks {
	ended, grace := progress.Launched && !r.controller.HasProcesses(), r.spec.StopGrace()
	wd.mu.Lock()
	defer wd.mu.Unlock()
	c := &r.clocks
	c.alive.set(!ended)
	c.ended.set(ended)
	c.stop.set(progress.Stopping)
	c.step.set(ended || progress.Launching || c.stop.elapsed > grace)
	for _, each := range [...]*clock{&c.shim, &c.alive, &c.ended, &c.stop, &c.step} {
		each.tick()
	}
	return *c
}

// judge returns the report for a task, without its id, or nil if it needs none.
func (c taskClocks) judge(node fault, unwanted bool, sinceProgress time.Duration) *modelv1.UnresponsiveTask {
	f := node
	if c.shim.elapsed > f.elapsed {
		f = fault{sickness.Shim, c.shim.elapsed}
	}
	// An old fault can be about to end, so a new task and the end of a program each begin a new minute.
	waited := min(max(f.elapsed, min(c.step.elapsed, sinceProgress)), max(c.alive.elapsed, c.ended.elapsed))
	stuck := waited >= sickness.StuckAfter || unwanted && f.elapsed >= faultPatience
	getsTrafficInVain := c.ended.elapsed > exitPatience && !unwanted
	if !stuck && !getsTrafficInVain && f.elapsed < faultPatience {
		return nil
	}
	return &modelv1.UnresponsiveTask{Cause: cmp.Or(f.cause, sickness.Container), ProgramEnded: c.ended.runs, Stuck: stuck}
}

// publish passes on a changed result.
func (wd *watchdog) publish(ctx context.Context, diskHangs bool, found []*modelv1.UnresponsiveTask) {
	slices.SortFunc(found, func(a, b *modelv1.UnresponsiveTask) int { return bytes.Compare(a.GetTask(), b.GetTask()) })
	if diskHangs == wd.diskHangs && slices.EqualFunc(found, wd.reported, func(a, b *modelv1.UnresponsiveTask) bool { return proto.Equal(a, b) }) {
		return
	}
	isStuck := (*modelv1.UnresponsiveTask).GetStuck
	if i := slices.IndexFunc(found, isStuck); i >= 0 && !slices.ContainsFunc(wd.reported, isStuck) {
		wd.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "tasks are stuck on this node, the managers may replace them",
			slog.String("cause", sickness.Describe(found[i].GetCause()).Text))
	}
	wd.diskHangs, wd.reported = diskHangs, found
	notify(wd.sweep) // the next list shows whether a shim is the cause
	if wd.cfg.OnUnresponsive != nil {
		wd.cfg.OnUnresponsive(diskHangs, found)
	}
}

// forceStop stops a container without the runtime, and reports the end of its task. The runner removes the rest when the
// runtime answers again.
func (w *Worker) forceStop(ctx context.Context, t id.ID, c exec.Controller) {
	if err := c.ForceStop(ctx); err == nil {
		w.report(ctx, t, &modelv1.TaskStatus{State: taskstate.Shutdown, AgentAt: time.Now().UnixNano()})
	} else if ctx.Err() == nil {
		w.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "stopping a container without the runtime failed, waiting for the runtime",
			slog.String("task", t.String()), slog.Any("err", err))
	}
}
