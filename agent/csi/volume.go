package csi

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/skep-project/skep/internal/csicall"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A phase is the state of a volume's mount. Each one can lead to unmounting, and that only to unmounted.
type phase uint8

const (
	unmounted phase = iota
	mounting
	published
	unmounting
)

// A volume is a cluster volume that is assigned to this node, or mounted here.
type volume struct {
	id        id.ID
	hasWorker bool
	assigned  *dispatchv1.AssignedAttachment // nil: none
	// secrets are hidden in faults. They include former ones, which the plugin can still have.
	secrets []string
	// changes counts the new attachments and plugins. Each ends the pauses after failures.
	changes    int
	needsProbe bool
	// interrupt ends a step on a published volume, whose containers may have to be killed at once. It is nil for other steps.
	interrupt context.CancelFunc
	slow      string // the fault of a call that continues

	// Only the volume's worker changes the following fields, so it reads them without the lock.
	phase    phase
	record   *volumeRecord // nil while unmounted
	dead     error         // why the mount does not work
	damage   error         // why the record could not be read; it then has only the volume and the driver
	expanded int64
	failures [stepCount]failure

	probes, unmounts access
}

func (v *volume) assign(a *dispatchv1.AssignedAttachment) {
	secrets := append(csicall.Secrets(secretsOf(a), a.GetAccess(), a.GetInfo().GetContext(), a.GetContext()), v.secrets...)
	slices.Sort(secrets)
	v.assigned, v.secrets = a, slices.Compact(secrets)
	v.changes++
}

func (v *volume) driver() string {
	if v.record != nil {
		return v.record.Driver
	}
	return v.assigned.GetDriver()
}

// attachment returns the assigned attachment, unless the mount belongs to another one.
func (v *volume) attachment() *dispatchv1.AssignedAttachment {
	if v.record != nil && v.record.Attachment != id.Of(v.assigned.GetId()) {
		return nil
	}
	return v.assigned
}

// fault returns the step that hangs or fails, as text.
func (v *volume) fault() string {
	for _, f := range v.failures {
		if f.text != "" && v.slow == "" {
			return f.text
		}
	}
	return v.slow
}

// A step is what the worker of a volume does next. The first one that is needed and due runs.
type step uint8

const (
	stepUnmount step = iota
	stepMount
	stepAdmit
	stepExpand
	stepCount // also: no step
)

// A failure is the last result of a step that is still needed.
type failure struct {
	text    string
	changes int // of the volume, when the step began
	pause   time.Duration
	retryAt time.Time // zero: only after a change
}

// mayMount reports whether the volume may get a mount or a new user. The caller holds m.mu, as for the next functions.
func (m *Manager) mayMount(v *volume) bool {
	a := v.attachment()
	return a.GetState() == volumespec.Attached && !a.GetUnverified() && !m.stopping
}

func (m *Manager) mustUnmount(v *volume) bool {
	detached := m.hasAttachments && v.attachment().GetState() != volumespec.Attached
	return v.phase == unmounting || v.phase != unmounted && (detached || m.stopping)
}

// neededSteps returns the steps that bring a volume to the state that its attachment and its tasks ask for.
func (m *Manager) neededSteps(v *volume) (needed [stepCount]bool) {
	switch {
	case m.mustUnmount(v):
		needed[stepUnmount] = true
	case v.phase == mounting && v.needsProbe: // a new plugin must not build on the dead staging mount of the former one
		needed[stepUnmount] = true
	case v.phase != published:
		needed[stepMount] = len(m.waitingClaims(v)) > 0
	default:
		info := v.assigned.GetInfo()
		needed[stepAdmit] = v.needsProbe || len(m.waitingClaims(v)) > 0
		needed[stepExpand] = m.mayMount(v) && info.GetNodeExpansion() && v.expanded < grownSize(info)
	}
	return needed
}

// nextStep returns the step that is due. Without one, it returns stepCount and the end of the shortest pause, if there is any.
// It drops the failures of steps that are not needed any more.
func (m *Manager) nextStep(v *volume, now time.Time) (next step, retryAt time.Time) {
	next = stepCount
	for s, needed := range m.neededSteps(v) {
		switch f := v.failures[s]; {
		case !needed && f.text != "":
			v.failures[s] = failure{}
			m.announce()
		case !needed:
		case f.text == "", f.changes != v.changes, !f.retryAt.IsZero() && !now.Before(f.retryAt):
			next = min(next, step(s))
		case retryAt.IsZero(), !f.retryAt.IsZero() && f.retryAt.Before(retryAt):
			retryAt = f.retryAt
		}
	}
	return next, retryAt
}

// work executes the steps of a volume, until ctx ends or the volume is neither assigned nor mounted.
func (m *Manager) work(ctx context.Context, v *volume) {
	for ctx.Err() == nil {
		m.releaseWithoutLease(v)
		var leaseCheck <-chan time.Time
		var next step
		var retryAt time.Time
		var gone bool
		changed := m.locked(func() {
			next, retryAt = m.nextStep(v, time.Now())
			leaseCheck = m.nextLeaseCheck(v)
			if gone = v.assigned == nil && v.phase == unmounted; gone {
				delete(m.volumes, v.id)
				m.announce()
			}
		})
		switch {
		case gone:
			return
		case next == stepCount:
			idle(ctx, changed, leaseCheck, retryAt)
		default:
			m.attempt(ctx, v, next)
		}
	}
}

// idle waits for a change, for a timer, or until a time that is not zero.
func idle(ctx context.Context, changed <-chan struct{}, timer <-chan time.Time, until time.Time) {
	var due <-chan time.Time
	if !until.IsZero() {
		due = time.After(time.Until(until))
	}
	select {
	case <-ctx.Done():
	case <-changed:
	case <-timer:
	case <-due:
	}
}

// finalExpandCodes are the answers after which CSI forbids the same NodeExpandVolume.
var finalExpandCodes = []codes.Code{codes.InvalidArgument, codes.FailedPrecondition, codes.OutOfRange, codes.Unimplemented}

// attempt executes a step once, and stores its result.
func (m *Manager) attempt(ctx context.Context, v *volume, s step) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var result failure
	var needed bool
	m.locked(func() {
		if result.changes, needed = v.changes, m.neededSteps(v)[s]; needed && s >= stepAdmit {
			v.interrupt = stop
		}
	})
	if !needed {
		return
	}
	steps := [stepCount]func(context.Context, *volume) error{stepUnmount: m.unmount, stepMount: m.mount, stepAdmit: m.admit, stepExpand: m.expand}
	if err := steps[s](ctx, v); err != nil && ctx.Err() == nil {
		last := v.failures[s]
		if last.changes != result.changes {
			last.pause = 0
		}
		result.text, result.pause = err.Error(), csicall.Backoff.Next(last.pause)
		if s != stepExpand || !slices.Contains(finalExpandCodes, codeOf(err)) {
			result.retryAt = time.Now().Add(result.pause)
		}
		if result.text != last.text {
			m.cfg.Log.WarnContext(ctx, "a step for a cluster volume failed",
				slog.String("volume", v.id.String()), slog.Bool("retry", !result.retryAt.IsZero()), slog.Any("err", err))
		}
	}
	m.update(func() { v.failures[s], v.interrupt, v.slow = result, nil, "" })
}
