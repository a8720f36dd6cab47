package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/health"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// exitTimeout limits the wait for the exit code of a container after its shutdown.
const exitTimeout = 2 * time.Second

// giveUpTimeout limits the shutdown of a container that did not start. After it the task ends anyway.
const giveUpTimeout = 30 * time.Second

// Config configures a Runner.
type Config struct {
	// Name is the task's name in the log. Required.
	Name string
	// Controller controls the task's container. Required.
	Controller exec.Controller
	// Desired is the state that the managers want for the task.
	Desired State
	// Status is the last known status; nil if there is none.
	Status *modelv1.TaskStatus
	// MustBeReachable is described at [health.Config].
	MustBeReachable bool
	// Report receives each new state, in order, before the next action. It receives a state again if the answer to
	// the probe has improved or the readiness has changed. It may block to make the state durable. Required.
	Report func(ctx context.Context, status *modelv1.TaskStatus)
	// Log receives the runner's log records. Required.
	Log *slog.Logger
}

// A Runner runs a single task. Its methods are safe for concurrent use.
type Runner struct {
	name   string
	ctrl   exec.Controller
	report func(context.Context, *modelv1.TaskStatus)
	log    *slog.Logger

	mustBeReachable bool
	portsChanged    chan struct{} // has room for one signal

	mu      sync.Mutex // guards the fields below; held for memory only
	desired State
	// hostStops is true if the host shuts down. The task is then stopped whatever its
	// desired state.
	hostStops bool
	// unhealthy is the reason why the container is unhealthy. The task is then stopped too.
	unhealthy string
	evicted   string // see Evict
	held      bool   // see Hold
	// created is true if this runner has seen that the container exists. A task can be READY without one.
	created bool
	started bool // Start has succeeded
	status  *modelv1.TaskStatus
	answer  modelv1.ProbeAnswer // can be newer than that in status
	ports   []uint32            // see WatchPorts
	// readiness is the last result that this runner has seen, or nil. It can be newer than that in status.
	readiness *modelv1.Readiness
	action    Action             // the current action
	retry     string             // see Retry
	cancel    context.CancelFunc // ends the current action; nil between actions
}

// NewRunner returns the runner of one task; Run runs it.
func NewRunner(c Config) *Runner {
	status := c.Status
	if status == nil {
		status = &modelv1.TaskStatus{State: taskstate.Assigned}
	}
	return &Runner{
		name: c.Name, ctrl: c.Controller, report: c.Report, log: c.Log, portsChanged: make(chan struct{}, 1),
		mustBeReachable: c.MustBeReachable, desired: c.Desired, status: status, answer: status.GetProbeAnswer(),
	}
}

// SetDesired sets the task's desired state. It takes effect at once and interrupts an
// action that is not needed any more. A desired state never moves back.
func (r *Runner) SetDesired(s State) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.desired = max(r.desired, s)
	r.interrupt()
}

// StopWithHost stops the task because its host shuts down. It takes effect at once,
// and Run returns when the container has ended.
func (r *Runner) StopWithHost() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hostStops = true
	r.interrupt()
}

// Evict stops the task because this node must not run it any more. The task becomes ORPHANED with the reason, so that
// it gets a successor under every restart policy.
func (r *Runner) Evict(reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.evicted = reason
	r.interrupt()
}

// Hold prevents the preparation and start of a task that has not reached STARTING, or
// allows them again. A held task can still be stopped.
func (r *Runner) Hold(held bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.held = held
	r.interrupt()
}

// interrupt ends the current action if the task now needs another one. The caller holds
// r.mu.
func (r *Runner) interrupt() {
	if r.cancel != nil && r.plan() != r.action {
		r.cancel()
	}
}

// plan returns the action that the task needs now. The caller holds r.mu.
func (r *Runner) plan() Action {
	desired := r.desired
	if r.hostStops || r.unhealthy != "" || r.evicted != "" {
		desired = max(desired, taskstate.Shutdown)
	}
	action := Plan(desired, r.status.GetState())
	if action == Start && r.status.GetState() == taskstate.Ready && !r.created {
		action = Prepare
	}
	if r.held && r.status.GetState() < taskstate.Starting && (action == Prepare || action == Start) {
		return Idle
	}
	return action
}

// stopTransition returns the effect of a Stop that began at the given time. It depends on the
// reason to stop the task.
func (r *Runner) stopTransition(o Outcome, began time.Time) Transition {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.desired > taskstate.Complete:
		return NextTransition(Stop, o, 0)
	case r.unhealthy != "":
		return unhealthyTransition(o, r.unhealthy)
	}
	tr := hostStopTransition(o, began)
	if r.evicted != "" && tr.State == taskstate.Orphaned {
		tr.Error = r.evicted
	}
	return tr
}

// Recheck makes a runner that waits for its container query the runtime again, because it
// may have missed the container's end.
func (r *Runner) Recheck() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cancel != nil && r.action == Wait {
		r.cancel()
	}
}

// IsWaiting reports whether the runner waits for its container to end.
func (r *Runner) IsWaiting() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.cancel != nil && r.action == Wait
}

// Progress is how far a runner has come.
type Progress struct {
	// Launching is true from the first attempt to start the program until one has succeeded. The program may run, now or later.
	Launching bool
	// Launched is true after that. A program never starts again.
	Launched bool
	// Stopping is true while the runner stops the container. It then begins no start.
	Stopping bool
}

// Progress returns how far the runner has come.
func (r *Runner) Progress() Progress {
	r.mu.Lock()
	defer r.mu.Unlock()
	launched := r.started || r.status.GetState() == taskstate.Running
	return Progress{Launching: !launched && (r.action == Start || r.status.GetState() == taskstate.Starting), Launched: launched, Stopping: r.plan() == Stop}
}

// Retry returns the action that the runner tries again, with its last error. It is empty if the current action has not failed.
func (r *Runner) Retry() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.retry
}

// setRetry sets the last error of the current action; nil: it has none.
func (r *Runner) setRetry(a Action, err error) {
	text := ""
	if err != nil { // the error comes first, because lists cut off the end
		text = fmt.Sprintf("%s (trying again to %s the task)", sanitizeError(err.Error()), a)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.retry = text
}

// Run runs the task until its state is terminal or ctx ends. It leaves the container as
// it is when ctx ends. After a panic only this task fails: Run returns the panic as its
// error, and the container may still run.
func (r *Runner) Run(ctx context.Context) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("task %s: panic in the agent: %v", r.name, p)
			r.panicked(ctx, p)
		}
	}()
	var a attempts
	for ctx.Err() == nil {
		action, stepCtx, stop := r.begin(ctx)
		if action == End {
			stop()
			return nil
		}
		if action != a.action {
			r.setRetry(action, nil)
			a = attempts{action: action}
		}
		r.step(ctx, stepCtx, &a)
		r.end(stop)
	}
	return nil
}

// attempts counts the attempts of one action.
type attempts struct {
	action     Action
	failures   int // failed attempts that the runtime answered
	unanswered int // attempts that the runtime did not answer
}

func (a *attempts) count(err error) {
	switch {
	case err == nil:
	case exec.Unavailable(err):
		a.unanswered++
	default:
		a.failures++
	}
}

// begin chooses the next action. It returns a context that ends when the task does not
// need the action any more.
func (r *Runner) begin(ctx context.Context) (Action, context.Context, context.CancelFunc) {
	ctx, stop := context.WithCancel(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.action, r.cancel = r.plan(), stop
	return r.action, ctx, stop
}

func (r *Runner) end(stop context.CancelFunc) {
	stop()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cancel = nil
}

// step executes one action and moves the task to the resulting state. If the action must
// be retried, it waits until the next attempt is due. The context step ends when the task
// does not need the action any more; ctx lives longer.
func (r *Runner) step(ctx, step context.Context, a *attempts) {
	for _, s := range EntryStates(a.action, r.state()) {
		r.transition(ctx, Transition{State: s})
	}
	began := time.Now()
	o := r.execute(step, a.action)
	if o.Err != nil && step.Err() != nil {
		return // the action was interrupted, so its error means nothing
	}
	if a.action == Idle {
		return
	}
	if o.Unhealthy != "" {
		r.setUnhealthy(o.Unhealthy)
		return
	}
	a.count(o.Err)
	tr := NextTransition(a.action, o, a.failures)
	if a.action == Stop {
		tr = r.stopTransition(o, began)
	}
	if tr.State != 0 {
		r.setRetry(a.action, nil)
		if o.Err != nil && (a.action == Prepare || a.action == Start) {
			r.giveUp(ctx)
		}
		if tr.State != r.state() { // the rest of a preparation leaves a task READY
			r.transition(ctx, tr)
		}
		return
	}
	r.setRetry(a.action, o.Err)
	wait := RetryDelay(a.failures + a.unanswered)
	r.log.LogAttrs(ctx, exec.LogLevel(o.Err), "a task's step failed, will retry",
		slog.String("task", r.name), slog.String("step", a.action.String()),
		slog.Int("tries", a.failures+a.unanswered), slog.Duration("wait", wait), slog.Any("err", o.Err))
	sleep(step, wait/2+rand.N(wait/2+1))
}

// giveUp shuts down a container that could not be prepared or started. That unmounts its volumes before the managers start the
// next task.
func (r *Runner) giveUp(ctx context.Context) {
	ctx, stop := context.WithTimeout(ctx, giveUpTimeout)
	defer stop()
	if err := r.ctrl.Shutdown(ctx); err != nil && !errors.Is(err, exec.ErrGone) {
		r.log.LogAttrs(ctx, exec.LogLevel(err), "shutting down a container that did not start failed, will retry when it is removed",
			slog.String("task", r.name), slog.Any("err", err))
	}
}

// execute executes the action.
func (r *Runner) execute(ctx context.Context, action Action) Outcome {
	switch action {
	case Prepare:
		return Outcome{Err: r.prepare(ctx)}
	case Start:
		if err := r.ctrl.Start(ctx); err != nil {
			return Outcome{Err: err}
		}
		r.setRetry(action, nil)
		r.mu.Lock()
		r.started = true
		r.mu.Unlock()
		return r.awaitHealthy(ctx)
	case Wait:
		return r.await(ctx, health.AwaitUnhealthy, r.watchListeners)
	case Stop:
		if err := r.ctrl.Shutdown(ctx); err != nil && !errors.Is(err, exec.ErrGone) {
			return Outcome{Err: err}
		}
		return r.lastExit(ctx)
	default:
		<-ctx.Done()
		return Outcome{}
	}
}

// prepare prepares the container as far as the desired state allows. A task that is released meanwhile is prepared
// completely, because the managers conclude from its state READY that its volumes exist.
func (r *Runner) prepare(ctx context.Context) error {
	if !r.shouldRun() {
		if err := r.ctrl.PrepareHeld(ctx); err != nil || !r.shouldRun() {
			return err
		}
	}
	if err := r.ctrl.Prepare(ctx); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.created = true
	return nil
}

// shouldRun reports whether the managers want the task to run now.
func (r *Runner) shouldRun() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.desired > taskstate.Ready && r.desired <= taskstate.Complete
}

// lastExit returns the exit of a container after its shutdown. If a container ran and its
// exit is unknown, it was lost earlier: its host failed, or it was removed. The
// outcome is empty if the container never started or the runtime does not answer in time.
func (r *Runner) lastExit(ctx context.Context) Outcome {
	state := r.state()
	if state < taskstate.Starting {
		return Outcome{}
	}
	ctx, stop := context.WithTimeout(ctx, exitTimeout)
	defer stop()
	exit, err := r.ctrl.Wait(ctx)
	switch {
	case err == nil:
		return Outcome{Exit: &exit}
	case state >= taskstate.Running && errors.Is(err, exec.ErrGone):
		return Outcome{Lost: err}
	}
	return Outcome{}
}

func (r *Runner) state() State {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status.GetState()
}

// transition moves the task to its next state and reports it.
func (r *Runner) transition(ctx context.Context, tr Transition) {
	next := statusOf(tr, time.Now())
	r.mu.Lock()
	next.ProbeAnswer, next.Readiness = r.answer, cmp.Or(r.readiness, r.status.GetReadiness())
	r.status = advance(r.status, next)
	r.mu.Unlock()
	r.report(ctx, next)
}

// panicked fails the task after a panic in its runner or its controller.
func (r *Runner) panicked(ctx context.Context, p any) {
	r.log.LogAttrs(ctx, slog.LevelError, "a task's runner panicked, marking the task as failed",
		slog.String("task", r.name), slog.Any("panic", p), slog.String("stack", string(debug.Stack())))
	r.mu.Lock()
	if r.cancel != nil {
		r.cancel()
		r.cancel = nil
	}
	terminal := taskstate.Terminal(r.status.GetState())
	r.mu.Unlock()
	if !terminal {
		r.transition(ctx, Transition{State: taskstate.Failed, Error: fmt.Sprintf("task: panic in the agent: %v", p)})
	}
}

// sleep waits for d, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-t.C:
	}
}
