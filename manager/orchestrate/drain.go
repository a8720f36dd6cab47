package orchestrate

import (
	"math"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
)

// drainRetryPause is the time between a failed successor of a task that must leave its node and the next one. The restart
// policy does not apply: the task that serves has not failed, and the drain has a deadline.
const drainRetryPause = int64(5 * time.Second)

// leaveReason returns why t must leave its node n, or "".
func (p *planner) leaveReason(t *Task, n Node) string {
	if n.drained() {
		return "node " + n.Name + " is drained"
	}
	if p.ViolatedConstraint != nil {
		if why := p.ViolatedConstraint(t.Revision, t.Node); why != "" {
			return "node " + n.Name + " no longer satisfies " + why
		}
	}
	return ""
}

// lingers reports whether t, which must leave its node n, still runs there. It does so at most until the deadline. A task
// that no other node can take stops when the others have left, and a task of a global service after those.
func (p *planner) lingers(t *Task, n Node) bool {
	switch {
	case t.Observed != taskstate.Running || n.LeaveBy <= p.now:
		return false
	case t.Run != 0:
	case p.global():
		if p.leaving(n) == NoTask {
			return false
		}
	case n.LeaveBy != math.MaxInt64 && p.prospect(t) == NoNode && p.leaving(n) <= NoNode:
		return false
	}
	return n.LeaveBy == math.MaxInt64 || !p.reached(n.LeaveBy)
}

func (p *planner) prospect(t *Task) Prospect {
	if p.Prospect == nil {
		return HasNode
	}
	return p.Prospect(t.ID)
}

func (p *planner) leaving(n Node) Prospect {
	if p.Leaving == nil {
		return NoTask
	}
	return p.Leaving(n.ID)
}

// drainGoesFirst reports whether the tasks that must leave their nodes get the turns. An update keeps them while the
// drain cannot advance, because the update can be the operator's remedy for that.
func (p *planner) drainGoesFirst() bool {
	switch {
	case p.global() || !slices.ContainsFunc(p.wanted, func(s *slot) bool { return s.incumbent.leaves() }):
		return false
	case !p.updating():
		return true
	case slices.ContainsFunc(p.wanted, func(s *slot) bool { return p.outdated(s) && s.incumbent.preparing() }):
		return false
	}
	return slices.ContainsFunc(p.wanted, func(s *slot) bool {
		failed := p.outdated(s) && s.attempt.endedByItself() && s.attempt.Revision != p.svc.GetTarget()
		return s.incumbent.leaves() && !failed && (s.successor.placed() || p.prospect(s.incumbent) == HasNode)
	})
}

// drainProgress returns the progress of s while tasks leave their nodes. Each task that is about to serve delays them.
func (p *planner) drainProgress(s *slot) progress {
	switch t := s.incumbent; {
	case s.successor != nil:
		return inProgress
	case t.leaves() && s.attempt.endedByItself() && !p.reached(s.attempt.ObservedAt+drainRetryPause):
		return postponed
	case t.leaves():
		return waiting
	case t.runs() && !p.pausesAfter(t.RanAt), t.live() && !t.placed(), t.endedByItself():
		return done
	case t.preparing() && p.successorRole() != roleIncumbent: // so it is no successor, and its pull can hang
		return done
	}
	return inProgress
}
