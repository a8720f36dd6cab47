package progress

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicestatus"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// ErrRemoved reports that the service was removed during the wait.
var ErrRemoved = errors.New("the service was removed during the wait")

// A Member is a service to wait for.
type Member struct {
	// ID is the id of the service: its bytes as a string.
	ID   string
	Name string
	Goal Goal
	// Unchanged is true if the caller has not changed the service. The time that its tasks have run then counts as monitored.
	Unchanged bool
	// Verify gets each state of the service from Goal.Version on. If it returns an error for a state that has converged, the service
	// has failed. It may be nil.
	Verify func(*controlv1.ServiceView) error
}

// A member is a service with its progress.
type member struct {
	Member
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

// isOpen reports whether the service may still converge.
func (m *member) isOpen() bool { return m.err == nil && !m.isStable }

// apply takes the present state. A service that has converged is open again if its tasks fail.
func (m *member) apply(state *controlv1.WatchServiceStatusResponse, now time.Time) {
	view := state.GetService()
	if m.isCurrent = true; m.err != nil {
		return
	}
	if view == nil || view.GetService().GetRemoving() {
		m.err, m.isStable = ErrRemoved, false
		return
	}
	if m.Unchanged && m.report.state == nil {
		m.seen = view.GetStatus().GetLastFailure().GetCreatedIndex()
	}
	m.report = NewReport(m.Goal, state, max(m.seen, m.Goal.Version))
	r := &m.report
	if m.Verify != nil && r.state != nil {
		m.mismatch = m.Verify(view)
	}
	m.err, m.lastFailure = r.Fault, cmp.Or(r.failure(), m.lastFailure)
	if !r.Converged || m.readySince != r.status.GetReadySince() { // other tasks can have replaced some that failed between two messages
		m.hasRelapsed = m.hasRelapsed || !m.stableAt.IsZero() && m.readySince != 0 && r.failedSince()
		m.stableAt = time.Time{}
	}
	if m.readySince = r.status.GetReadySince(); r.Converged {
		if at := now.Add(m.monitoringLeft()); m.stableAt.IsZero() || at.Before(m.stableAt) {
			m.stableAt = at
		}
	}
}

// monitoringLeft returns for how long the present state must last. The clock of the manager that answers can be ahead of the leader's.
// So the age of the tasks counts only for an unchanged service, and with a margin if one of its tasks has failed.
func (m *member) monitoringLeft() time.Duration {
	r := &m.report
	monitor, since := r.monitor(), r.status.GetReadySince()
	switch {
	case r.Monitored, r.status.GetState() == servicestatus.Idle, r.status.GetReason() == servicestatus.NoNode:
		return 0
	case !m.Unchanged || since == 0:
		return monitor
	}
	age := time.Duration(r.state.GetNow() - since)
	if r.status.GetLastFailure() != nil {
		age -= rpc.ClockTolerance
	}
	return monitor - max(0, age)
}

// settle decides whether the service is stable now. While no watch is open, it is not, because its state is old.
func (m *member) settle(now time.Time) {
	if m.isStable = m.err == nil && m.isCurrent && !m.stableAt.IsZero() && !now.Before(m.stableAt); !m.isStable {
		return
	}
	if m.partial = cmp.Or(m.mismatch, m.report.result()); m.partial != nil && iostreams.Code(m.partial) != iostreams.ExitPartial {
		m.err, m.partial, m.isStable = m.partial, nil, false
	}
}

// missing describes what the service waits for, with the reason for which its tasks fail if all of them run at the moment.
func (m *member) missing(summary string) string {
	if !m.report.Converged || m.lastFailure == "" {
		return summary
	}
	return summary + "; last failure: " + m.lastFailure
}

// summary describes the progress in a few words, with or without that of image pulls.
func (m *member) summary(pulls bool) string {
	switch r := &m.report; {
	case m.err != nil:
		return "failed: " + cut(m.err.Error())
	case m.isStable && r.leftOut() > 0:
		return "left out: " + cut(servicestatus.DescribeLeftOut(r.status))
	case m.isStable:
		return cmp.Or(r.promotionText(), "converged")
	case r.Converged:
		return r.missing(pulls) + "; waiting to verify that they are stable"
	}
	return m.report.missing(pulls)
}

// frame returns a line for each slot, and one about the check for stability.
func (m *member) frame(now time.Time, isBroken bool) []Line {
	waiting := func(d time.Duration) string {
		seconds := int((d + time.Second - 1) / time.Second)
		return fmt.Sprintf("verify: Waiting %d seconds to verify that tasks are stable...", seconds)
	}
	lines := m.report.Frame()
	switch {
	case m.err != nil, m.isStable && m.report.leftOut() > 0:
	case m.isStable:
		return append(lines, m.report.successLine()...)
	case isBroken:
		return append(lines, Line{Text: "verify: Waiting for a manager to answer..."})
	case !m.stableAt.IsZero():
		return append(lines, Line{Text: waiting(max(0, m.stableAt.Sub(now))), Plain: waiting(m.report.monitor())})
	case m.hasRelapsed:
		return append(lines, Line{Text: "verify: Detected task failure"})
	}
	return lines
}
