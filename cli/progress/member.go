package progress

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/servicestatus"
)

// A Member is a service to wait for.
type Member struct {
	// ID is the id of the service: its bytes as a string.
	ID   string
	Name string
	Goal convergence.Goal
	// Unchanged is true if the caller has not changed the service. The time that its tasks have run then counts as monitored.
	Unchanged bool
}

// A member is a service with its progress.
type member struct {
	id string
	convergence.Tracker
}

// Missing describes what a service waits for, for the error of a timeout.
func Missing(t *convergence.Tracker) string { return withLastFailure(t, Summary(t, true)) }

// withLastFailure adds the reason for which the tasks of a service fail, if all of them run at the moment.
func withLastFailure(t *convergence.Tracker, summary string) string {
	if !t.Report().Converged || t.LastFailure() == "" {
		return summary
	}
	return summary + "; last failure: " + t.LastFailure()
}

// Summary describes the progress of a service in a few words, with or without that of image pulls.
func Summary(t *convergence.Tracker, pulls bool) string {
	r := report{t.Report()}
	switch fault := t.Outcome().Fault; {
	case fault != nil:
		return "failed: " + Cut(fault.Error())
	case t.IsStable() && r.LeftOut() > 0:
		return "left out: " + Cut(servicestatus.DescribeLeftOut(r.Status))
	case t.IsStable():
		return cmp.Or(r.promotionText(), "converged")
	case r.Converged:
		return r.missing(pulls) + "; waiting to verify that they are stable"
	}
	return r.missing(pulls)
}

// frame returns a line for each slot, and one about the check for stability.
func (m *member) frame(now time.Time, isBroken bool) []Line {
	waiting := func(d time.Duration) string {
		seconds := int((d + time.Second - 1) / time.Second)
		return fmt.Sprintf("verify: Waiting %d seconds to verify that tasks are stable...", seconds)
	}
	r := report{m.Report()}
	lines := r.Frame()
	switch {
	case m.Outcome().Fault != nil, m.IsStable() && r.LeftOut() > 0:
	case m.IsStable():
		return append(lines, r.successLine()...)
	case isBroken:
		return append(lines, Line{Text: "verify: Waiting for a manager to answer..."})
	case !m.StableAt().IsZero():
		return append(lines, Line{Text: waiting(max(0, m.StableAt().Sub(now))), Plain: waiting(r.Monitor())})
	case m.HasRelapsed():
		return append(lines, Line{Text: "verify: Detected task failure"})
	}
	return lines
}

// A ServiceLine is what [ServicesFrame] shows of one service.
type ServiceLine struct {
	// Text and Plain follow the name. They are the [Summary] with and without image pulls. An empty Plain means Text.
	Name, Text, Plain string
	// IsDone is true for a stable service, and IsFailing while tasks of the service fail.
	IsDone, IsFailing bool
}

// ServicesFrame returns a line for the total, and one for each service. Of many services, it shows only the first unfinished ones.
func ServicesFrame(lines []ServiceLine) []Line {
	done, width, failing := 0, 0, false
	for _, l := range lines {
		if l.IsDone {
			done++
		}
		width, failing = max(width, formatter.Width(l.Name)), failing || l.IsFailing
	}
	frame := []Line{{Text: fmt.Sprintf("overall progress: %d out of %d services", done, len(lines)), Failing: failing}}
	for _, l := range lines {
		if len(lines) > maxSlotLines && (l.IsDone || len(frame) > maxSlotLines) {
			continue
		}
		name := l.Name + ": " + strings.Repeat(" ", width-formatter.Width(l.Name))
		frame = append(frame, Line{Text: name + l.Text, Plain: name + cmp.Or(l.Plain, l.Text)})
	}
	return frame
}
