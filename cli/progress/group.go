package progress

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A Member is one of several services to wait for.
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

// A Failure is a service that will not converge without a change, and the reason.
type Failure struct {
	Name string
	Err  error
}

// A Group waits until several services have converged, and shows one line for each. It reads the
// state of all services again and again, because a watch shows only one.
type Group struct {
	// Screen shows the progress. Nil shows nothing.
	Screen *Screen
	// Read returns the present state of each service by id, as a complete message. A service
	// without one was removed. Nil without an error means that no manager answers at the moment.
	Read func(ctx context.Context) (map[string]*controlv1.WatchServiceResponse, error)
	// Pause waits until the next read. It returns an error when ctx ends.
	Pause func(ctx context.Context) error
	// OnProgress is called with what each unfinished service waits for, for the error of a timeout.
	OnProgress func(string)

	members []*groupMember
	byName  map[string]*groupMember
}

// Add adds services. Those that an earlier wait has monitored keep their progress.
func (g *Group) Add(members ...Member) {
	if g.byName == nil {
		g.byName = make(map[string]*groupMember)
	}
	for _, m := range members {
		added := &groupMember{Member: m, view: NewView(m.Goal)}
		g.members, g.byName[m.Name] = append(g.members, added), added
	}
}

// Result reports whether the service with the name had converged at the last read, or will not without a change. Both
// are false for a service that was not added.
func (g *Group) Result(name string) (converged, failed bool) {
	m := g.byName[name]
	return m != nil && m.stable, m != nil && m.err != nil
}

// Wait adds members, and returns after every service has converged, or will not without a change. It returns the
// latter. As for a single service, the tasks must stay up for the monitoring time.
func (g *Group) Wait(ctx context.Context, members []Member) ([]Failure, error) {
	g.Add(members...)
	if err := g.WaitUntil(ctx, func() bool { return !slices.ContainsFunc(g.members, (*groupMember).isOpen) }); err != nil {
		return nil, err
	}
	return failures(g.members), nil
}

// WaitUntil reads and shows the progress until enough returns true after a read.
func (g *Group) WaitUntil(ctx context.Context, enough func() bool) error {
	var frame []Line
	defer func() { g.finish(frame) }()
	for {
		states, err := g.Read(ctx)
		if err != nil {
			return err
		}
		for _, m := range g.members {
			if states != nil {
				m.update(states[m.ID], time.Now())
			}
		}
		frame = groupFrame(g.members)
		g.show(g.members, frame)
		if enough() {
			return nil
		}
		if err := g.Pause(ctx); err != nil {
			return err
		}
	}
}

func (g *Group) finish(frame []Line) {
	if g.Screen != nil {
		g.Screen.Finish(frame)
	}
}

func (g *Group) show(all []*groupMember, frame []Line) {
	if g.OnProgress != nil {
		var waiting []string
		for _, m := range all {
			if !m.stable {
				waiting = append(waiting, m.Name+": "+m.state(true)+m.stability.lastFailure(m.report))
			}
		}
		g.OnProgress(strings.Join(waiting, ", "))
	}
	if g.Screen != nil {
		g.Screen.Draw(frame)
	}
}

// groupFrame returns a line for each service. Of many services, it shows only unfinished ones.
func groupFrame(all []*groupMember) []Line {
	converged, width, failing := 0, 0, false
	for _, m := range all {
		if m.stable {
			converged++
		}
		width, failing = max(width, formatter.Width(m.Name)), failing || m.report.failure != ""
	}
	lines := []Line{{Text: fmt.Sprintf("overall progress: %d out of %d services", converged, len(all)), Failing: failing}}
	for _, m := range all {
		if len(all) > maxSlotLines && (m.stable || len(lines) > maxSlotLines) {
			continue
		}
		name := m.Name + ": " + strings.Repeat(" ", width-formatter.Width(m.Name))
		lines = append(lines, Line{Text: name + m.state(true), Plain: name + m.state(false)})
	}
	return lines
}

func failures(all []*groupMember) (failed []Failure) {
	for _, m := range all {
		if m.err != nil {
			failed = append(failed, Failure{m.Name, m.err})
		}
	}
	return failed
}

// A groupMember is a service of a group with its progress.
type groupMember struct {
	Member
	view      *View
	report    Report
	stability stability
	stable    bool
	err       error // why the service will not converge
}

// isOpen reports whether the service may still converge.
func (m *groupMember) isOpen() bool { return m.err == nil && !m.stable }

// update applies the present state. A service that has converged is open again if its tasks fail.
func (m *groupMember) update(state *controlv1.WatchServiceResponse, now time.Time) {
	if m.err != nil {
		return
	}
	if state == nil {
		m.err, m.stable = ErrRemoved, false
		return
	}
	m.view.Apply(state)
	m.report = m.view.Report()
	m.report.Monitored = m.report.Monitored || m.needsNoMonitoring(state.GetNow())
	_, m.stable = m.stability.update(m.report, m.view.monitor(), now)
	m.err = m.report.Fault
	if m.Verify != nil && state.GetService().GetService().GetMeta().GetVersion() >= m.Goal.Version {
		if err := m.Verify(state.GetService()); m.err == nil && m.stable {
			m.err = err
		}
	}
	if m.err != nil {
		m.stable = false
	}
}

// needsNoMonitoring reports whether the time before the wait is enough. now is the clock of the manager that answers, which can be
// ahead of the leader's. So the age counts only for an unchanged service, and with a margin if one of its tasks has failed.
func (m *groupMember) needsNoMonitoring(now int64) bool {
	age := m.view.monitor()
	for _, t := range m.view.tasks {
		if !m.Unchanged {
			return false
		}
		if t.GetTask().GetStatus().GetState() == taskstate.Failed {
			age = m.view.monitor() + rpc.ClockTolerance
		}
	}
	return (m.Unchanged || m.view.service.GetService().GetSpec().GetReplicated() != nil) && m.view.hasRunFor(age, now)
}

// hasRunFor reports whether no task of the service has changed its state for a time, at the log time now. A service that is
// not replicated must be that old itself, because it wants no tasks until the leader has planned them.
func (v *View) hasRunFor(d time.Duration, now int64) bool {
	svc := v.service.GetService()
	isOld := func(at int64) bool { return at != 0 && time.Duration(now-at) >= d }
	if now == 0 || svc.GetSpec().GetReplicated() == nil && !isOld(svc.GetMeta().GetUpdatedAt()) {
		return false
	}
	for _, t := range v.tasks {
		status := t.GetTask().GetStatus()
		changedAt := max(cmp.Or(t.GetStateSince(), status.GetAt()), status.GetReadiness().GetAt())
		if t.GetTask().GetDesired() <= taskstate.Running && t.GetUnknownSince() != 0 || !isOld(changedAt) {
			return false
		}
	}
	return true
}

// state describes the progress in a few words, with or without that of image pulls.
func (m *groupMember) state(pulls bool) string {
	switch {
	case m.err != nil:
		return "failed: " + formatter.Cut(strings.Join(strings.Fields(m.err.Error()), " "), maxErrorWidth)
	case m.stable:
		return cmp.Or(m.report.promotion, "converged")
	case m.report.Converged:
		return m.report.missing(pulls) + "; waiting to verify that they are stable"
	}
	return m.report.missing(pulls)
}
