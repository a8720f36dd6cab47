package convergence

import (
	"cmp"
	"time"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicestatus"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Tracker follows one service until its tasks have stayed up for the monitoring time, or until it will not converge. Set the
// exported fields before the first call. A Tracker is not safe for concurrent use.
type Tracker struct {
	Name string
	Goal Goal
	// Unchanged is true if the caller has not changed the service. The time that its tasks have run then counts as monitored.
	Unchanged bool
	// Verify gets each state of the service from Goal.Version on. If it returns an error for a state that has converged, the service
	// has failed. It may be nil.
	Verify func(*controlv1.ServiceView) error

	report Report
	// isCurrent is true if the present watch has sent the state of the service.
	isCurrent bool
	// seen is the index of the last task whose failure is older than the command.
	seen uint64
	// mismatch is the last result of Verify.
	mismatch error

	// stableAt is the time at which the service is stable if it stays as it is. It is zero while the service has not converged.
	stableAt time.Time
	// readySince identifies the tasks that have been monitored.
	readySince int64
	// hasRelapsed is true if tasks were up and then failed. lastFailure is the error of the last task that failed.
	hasRelapsed bool
	lastFailure string

	// isStable is true if the service has converged for the monitoring time. partial then says what it has left out.
	isStable bool
	partial  error
	// err is why the service will not converge.
	err error
}

// An Outcome is the result for one service.
type Outcome struct {
	// Fault is why the service will not converge without a change. Otherwise Partial can say where a stable service has not reached
	// its goal. [HintOf] returns the next command for both.
	Fault, Partial error
	// Warning is what the operator should know about a stable service. It can be empty.
	Warning string
}

// Observe takes the present state; one without a service means that it was removed. Call Settle afterwards.
// A service that has converged is open again if its tasks fail.
func (t *Tracker) Observe(state *controlv1.WatchServiceStatusResponse, now time.Time) {
	view := state.GetService()
	if t.isCurrent = true; t.err != nil {
		return
	}
	if view == nil || view.GetService().GetRemoving() {
		t.err, t.isStable = ErrRemoved, false
		return
	}
	if t.Unchanged && t.report.State == nil {
		t.seen = view.GetStatus().GetLastFailure().GetCreatedIndex()
	}
	t.report = NewReport(t.Goal, state, max(t.seen, t.Goal.Version))
	r := &t.report
	if t.Verify != nil && r.State != nil {
		t.mismatch = t.Verify(view)
	}
	t.err, t.lastFailure = r.Fault, cmp.Or(r.Failure(), t.lastFailure)
	if !r.Converged || t.readySince != r.Status.GetReadySince() { // other tasks can have replaced some that failed between two messages
		t.hasRelapsed = t.hasRelapsed || !t.stableAt.IsZero() && t.readySince != 0 && r.failedSince()
		t.stableAt = time.Time{}
	}
	if t.readySince = r.Status.GetReadySince(); r.Converged {
		if at := now.Add(t.monitoringLeft()); t.stableAt.IsZero() || at.Before(t.stableAt) {
			t.stableAt = at
		}
	}
}

// monitoringLeft returns for how long the present state must last. The clock of the manager that answers can be ahead of the leader's.
// So the age of the tasks counts only if the caller has not started any, and with a margin if one of its tasks has failed.
func (t *Tracker) monitoringLeft() time.Duration {
	r := &t.report
	monitor, since := r.Monitor(), r.Status.GetReadySince()
	switch {
	case r.Monitored, r.Status.GetState() == servicestatus.Idle, r.Status.GetReason() == servicestatus.NoNode:
		return 0
	case !t.Unchanged && !t.Goal.Shrinks, since == 0:
		return monitor
	}
	age := time.Duration(r.State.GetNow() - since)
	if r.Status.GetLastFailure() != nil {
		age -= rpc.ClockTolerance
	}
	return monitor - max(0, age)
}

// Settle decides whether the service is stable now. After Interrupt, it is not, because its state is old.
func (t *Tracker) Settle(now time.Time) {
	if t.isStable = t.err == nil && t.isCurrent && !t.stableAt.IsZero() && !now.Before(t.stableAt); !t.isStable {
		return
	}
	if t.partial = cmp.Or(t.mismatch, t.report.result()); t.partial != nil && !isPartial(t.partial) {
		t.err, t.partial, t.isStable = t.partial, nil, false
	}
}

// Interrupt records that the watch has ended, so that the state is old until the next call of Observe.
func (t *Tracker) Interrupt() { t.isCurrent = false }

// IsCurrent reports whether Observe was called, and Interrupt was not called since.
func (t *Tracker) IsCurrent() bool { return t.isCurrent }

// StableAt returns the time at which the service is stable if it stays as it is. It is zero while the service has not converged.
func (t *Tracker) StableAt() time.Time { return t.stableAt }

// IsStable reports whether the service had converged for the monitoring time at the last call of Settle.
func (t *Tracker) IsStable() bool { return t.isStable }

// IsUp reports whether the service will be stable without a reservation if it stays as it is, and has had no failure since it first was up.
func (t *Tracker) IsUp() bool {
	if t.err != nil || t.stableAt.IsZero() || t.hasRelapsed {
		return false
	}
	return t.mismatch == nil && t.report.result() == nil
}

// IsOpen reports whether the service is not stable yet, but may still converge.
func (t *Tracker) IsOpen() bool { return t.err == nil && !t.isStable }

// HasRelapsed reports whether tasks were up and then failed.
func (t *Tracker) HasRelapsed() bool { return t.hasRelapsed }

// LastFailure returns the error of the last task that has failed, also if its successor runs, or "".
func (t *Tracker) LastFailure() string { return t.lastFailure }

// Report returns the report for the last state, and never nil. The next call of Observe overwrites the report.
func (t *Tracker) Report() *Report { return &t.report }

// Outcome returns the result so far. A Fault is final.
func (t *Tracker) Outcome() Outcome {
	if t.err != nil || !t.isStable {
		return Outcome{Fault: t.err}
	}
	return Outcome{Partial: t.partial, Warning: t.report.warning()}
}

// TrackerOfStep returns the tracker for the service of a deployment's step that has started. The tasks of a step that has converged
// before do not need another monitoring.
func TrackerOfStep(name string, s *modelv1.StepStatus) *Tracker {
	g := s.GetGoal()
	return &Tracker{
		Name: name, Unchanged: g.GetVersion() == 0 || s.GetState() != modelv1.StepState_STEP_STATE_STARTED,
		Goal: Goal{Update: g.GetUpdate(), Rollback: g.GetRollback(), NoRun: g.GetNoRun(), Version: g.GetVersion(), MountsFrom: g.GetVersion(), LimitFaults: g.GetLimitFaults()},
	}
}
