package clustervolume

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/csicall"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
)

// writePause is the wait before a worker repeats a failed change of its record.
const writePause = time.Second

// errWithdrawn means that a call has ended because the state has changed. That is no fault.
var errWithdrawn = errors.New("the call is not due any more")

// A worker takes the steps of one volume. Each call has a goroutine, so the record follows the tasks while a call hangs.
type worker struct {
	leader   *leader
	volume   id.ID
	wake     chan struct{}
	outcomes chan outcome
	// attempts has the calls that are due or run. It belongs to the goroutine of run.
	attempts map[callKey]*attempt
}

// An outcome is the end of a call. Without an error, the state contains its result. fault is err without secrets.
type outcome struct {
	key   callKey
	err   error
	fault string
}

// run returns when the volume has no work, or ctx has ended.
func (w *worker) run(ctx context.Context) {
	for ctx.Err() == nil {
		now := time.Now()
		err := w.step(ctx, now)
		timer := w.nextDeadline(now)
		switch {
		case ctx.Err() != nil, err == nil && len(w.attempts) == 0:
			return
		case err != nil:
			w.leader.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "writing a cluster volume failed, retrying", slog.String("volume", w.volume.String()), slog.Any("err", err))
			timer = time.After(writePause)
		}
		select {
		case <-ctx.Done():
		case <-w.wake:
		case <-timer:
		case o := <-w.outcomes:
			w.finish(o)
		}
	}
}

// nextDeadline returns a timer for the first deadline after now, or nil.
func (w *worker) nextDeadline(now time.Time) <-chan time.Time {
	var all []time.Time
	for _, a := range w.attempts {
		if a.deadline().After(now) {
			all = append(all, a.deadline())
		}
	}
	if len(all) == 0 {
		return nil
	}
	return time.After(time.Until(slices.MinFunc(all, time.Time.Compare)))
}

func (w *worker) next() (*store.Snapshot, Step) {
	snap := w.leader.cfg.DB.Snapshot()
	return snap, Next(snap, snap.ClusterVolume(w.volume), id.New)
}

func (w *worker) update(ctx context.Context, fn func(*store.Tx) error) error {
	_, err := w.leader.cfg.DB.Update(ctx, nil, fn)
	return err
}

// step brings the record up to date, and starts the calls that are due.
func (w *worker) step(ctx context.Context, now time.Time) error {
	snap, step := w.next()
	for ; step.Writes(); snap, step = w.next() {
		if err := w.update(ctx, func(tx *store.Tx) error { return Advance(tx, w.volume, id.New) }); err != nil {
			return err
		}
	}
	v := snap.ClusterVolume(w.volume)
	controllers := Controllers(snap, v.GetSpec().GetDriver())
	w.withdraw(step.Calls, controllers)
	for _, c := range step.Calls {
		if a := w.attemptOf(c, conditionsOf(snap, c, controllers)); a.isDue(now) && w.makeRoom(c.key()) {
			w.start(ctx, snap, c, controllers)
		}
	}
	fault := w.fault(step.Calls, now)
	if fault == v.GetFault() {
		return nil
	}
	if fault != "" {
		w.leader.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "a call of a storage driver failed, the volume waits",
			slog.String("volume", v.GetSpec().GetName()), slog.String("fault", fault))
	}
	return w.update(ctx, func(tx *store.Tx) error { return RecordFault(tx, w.volume, fault) })
}

// withdraw drops the attempts that are not due any more, and ends the calls of a controller that is lost. Other calls run to
// their end: a driver can finish an interrupted attach after the detach that follows it.
func (w *worker) withdraw(calls []Call, controllers []*store.Task) {
	for key, a := range w.attempts {
		lost := !a.controller.IsZero() && !slices.ContainsFunc(controllers, func(t *store.Task) bool { return t.ID == a.controller })
		switch {
		case a.runs() && lost:
			a.stop()
		case !a.runs() && !hasCall(calls, key):
			delete(w.attempts, key)
		}
	}
}

func hasCall(calls []Call, key callKey) bool {
	return slices.ContainsFunc(calls, func(c Call) bool { return c.key() == key })
}

// attemptOf returns the attempt of a call. New conditions end its pause.
func (w *worker) attemptOf(c Call, conditions string) *attempt {
	if a := w.attempts[c.key()]; a == nil || !a.runs() && a.conditions != conditions {
		w.attempts[c.key()] = &attempt{conditions: conditions}
	}
	return w.attempts[c.key()]
}

// makeRoom reports whether a call may begin. It interrupts a growth, which must not delay a task.
func (w *worker) makeRoom(key callKey) bool {
	for other, a := range w.attempts {
		if a.runs() && key.excludes(other) {
			if other.action == Expand {
				a.stop()
			}
			return false
		}
	}
	return true
}

// start begins a call, unless it has to wait for a controller.
func (w *worker) start(ctx context.Context, snap *store.Snapshot, c Call, controllers []*store.Task) {
	a, secrets := w.attempts[c.key()], secretsOf(snap, c.Volume)
	var p *plugin
	switch {
	case w.leader.needsNoController(snap, c):
		a.controller = id.ID{}
	case len(controllers) == 0:
		return
	default:
		p = &plugin{
			cfg: &w.leader.cfg, driver: c.Volume.GetSpec().GetDriver(), task: controllers[a.misses%len(controllers)], secrets: secrets,
			mayCall: func(ctx context.Context) error { return w.confirm(ctx, c) },
		}
		a.controller = p.task.ID
	}
	callCtx, stop := context.WithCancel(ctx)
	a.stop, a.began = stop, time.Now()
	w.leader.running.Go(func() {
		defer stop()
		result, err := w.call(callCtx, snap, c, p)
		if err == nil {
			err = w.update(ctx, func(tx *store.Tx) error { return Record(tx, c, result) })
		} else if callCtx.Err() != nil {
			err = errWithdrawn
		}
		spec := c.Volume.GetSpec()
		hidden := csicall.Secrets(secrets, spec.GetAccess(), spec.GetOptions(), c.Volume.GetInfo().GetContext(), c.Attachment.GetContext())
		select {
		case w.outcomes <- outcome{key: c.key(), err: err, fault: csicall.Fault(c.Action.String(), err, hidden)}:
		case <-ctx.Done():
		}
	})
}

// call makes a call. p is nil if it needs no controller.
func (w *worker) call(ctx context.Context, snap *store.Snapshot, c Call, p *plugin) (_ Result, err error) {
	if p == nil {
		return Result{}, nil
	}
	if p.can, err = w.leader.capabilities(ctx, p); err != nil {
		return Result{}, err
	}
	return p.perform(ctx, snap, c)
}

// confirm returns nil if this manager still leads, and the call is due in the committed state. Without it, a deposed leader
// could detach a volume that its successor has attached again.
func (w *worker) confirm(ctx context.Context, c Call) error {
	if err := w.leader.cfg.Barrier(ctx); err != nil {
		return fmt.Errorf("confirm the leader: %s", err.Error()) // its status is not the driver's
	}
	if _, step := w.next(); !hasCall(step.Calls, c.key()) {
		return errWithdrawn
	}
	return nil
}

func (w *worker) finish(o outcome) {
	a := w.attempts[o.key]
	a.stop = nil
	switch {
	case o.err == nil:
		delete(w.attempts, o.key)
	case !errors.Is(o.err, errWithdrawn):
		a.fail(o, time.Now())
	}
}

// fault returns the text about the first call that fails or hangs, or that waits for a hanging one.
func (w *worker) fault(calls []Call, now time.Time) (hanging string) {
	for key, a := range w.attempts {
		if a.runs() && !now.Before(a.deadline()) && len(calls) > 0 {
			hanging = max(hanging, csicall.SlowFault(key.action.String())) // the same one in each order of the map
		}
	}
	for _, c := range calls {
		if fault := w.attempts[c.key()].fault; fault != "" && (c.Action != Expand || hanging == "") {
			return fault
		}
	}
	return hanging
}
