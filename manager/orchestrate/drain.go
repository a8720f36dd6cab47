package orchestrate

import (
	"math"
	"time"

	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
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

// lingers reports whether t, which must leave its node n, still runs there. evictOverdue decides about a task that the minimum of
// its service protects, or that can be the last available one.
func (p *planner) lingers(t *Task, n Node) bool {
	return p.awaitsSuccessor(t, n) || p.protects(t) || p.mayLingerAsLast(t, n)
}

// awaitsSuccessor reports whether t, which must leave its node n, can still wait there. It does so at most until the deadline. A task
// that no other node can take stops when the others have left, and a task of a global service after those.
func (p *planner) awaitsSuccessor(t *Task, n Node) bool {
	switch {
	case t.Observed != taskstate.Running || n.LeaveBy <= p.now:
		return false
	case t.Run != 0:
	case p.global():
		if p.leaving(n) == NoTask {
			return false
		}
	case n.LeaveBy != math.MaxInt64 && p.leaving(n) <= NoNode && BestProspect(p.svc, t.Revision, func(r uint64) Prospect { return p.prospect(t, r) }) == NoNode:
		return false
	}
	if n.LeaveBy != math.MaxInt64 {
		p.wakeAt(n.LeaveBy)
	}
	return true
}

// BestProspect returns the prospect of a task of s with the given revision that must leave its node: that of the best revision which its
// successor can have. Before a promotion, no slot can count on the target.
func BestProspect(s *modelv1.Service, revision uint64, prospect func(revision uint64) Prospect) Prospect {
	own := prospect(revision)
	r := rollout.Of(s)
	spreads := r.SpreadsTarget && r.Canaries == 0
	if own == HasNode || revision == s.GetTarget() || !spreads {
		return own
	}
	return max(own, prospect(s.GetTarget()))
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

// drainProgress returns the progress of s while tasks leave their nodes. A slot that waits for room takes no turn from the others.
func (p *planner) drainProgress(s *plannedSlot) progress {
	switch t := s.Incumbent; {
	case !t.Leaves():
		if p.betweenTasks(s) || t.Runs() && p.pausesAfter(t.RanAt) {
			return inProgress
		}
		return done
	case s.Successor.Placed() && !s.Successor.Withdrawn():
		return inProgress
	case s.Successor != nil, p.rollout.Role == roleIncumbent && p.prospect(t, p.nextRevision(s)) != HasNode, !p.mayRetry(s):
		return postponed
	}
	return waiting
}

// mayRetry reports whether the last attempt of s, if it has failed, allows another successor for a task that leaves its node.
func (p *planner) mayRetry(s *plannedSlot) bool {
	if s.FailedReplacement(p.nextRevision(s)) {
		at, again := p.reader.RestartTime(s.Attempt)
		return again && p.reached(at)
	}
	return s.Incumbent.Movable || !s.Attempt.EndedByItself() || p.reached(s.Attempt.ObservedAt+drainRetryPause)
}
