package orchestrate

import (
	"math"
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
	case n.LeaveBy != math.MaxInt64 && p.prospect(t, t.Revision) == NoNode && p.leaving(n) <= NoNode:
		return false
	}
	return n.LeaveBy == math.MaxInt64 || !p.reached(n.LeaveBy)
}

func (p *planner) prospect(t *Task, revision uint64) Prospect {
	if p.Prospect == nil {
		return HasNode
	}
	return p.Prospect(t.ID, revision)
}

func (p *planner) leaving(n Node) Prospect {
	if p.Leaving == nil {
		return NoTask
	}
	return p.Leaving(n.ID)
}

// updateHelps reports whether the task of s, which must leave its node, gets the target revision although that is in doubt. The
// update can be the operator's remedy for a revision that finds no node or is rejected.
func (p *planner) updateHelps(s *slot) bool {
	old, target := s.incumbent, p.svc.GetTarget()
	if !p.outdated(s) || len(s.failures(target)) > 0 || p.prospect(old, target) != HasNode {
		return false
	}
	return p.prospect(old, old.Revision) != HasNode || s.attempt.endedByItself() && s.attempt.Revision == old.Revision
}

// drainProgress returns the progress of s while tasks leave their nodes.
func (p *planner) drainProgress(s *slot) progress {
	switch t := s.incumbent; {
	case !t.leaves() && (p.interrupted(s) || t.runs() && p.pausesAfter(t.RanAt)), t.leaves() && s.successor != nil:
		return inProgress
	case !t.leaves():
		return done
	case s.attempt.endedByItself() && !p.reached(s.attempt.ObservedAt+drainRetryPause):
		return postponed
	}
	return waiting
}
