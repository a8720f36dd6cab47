package orchestrate

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// outdated reports whether the update has yet to give s the target revision.
func (p *planner) outdated(s *plannedSlot) bool {
	return s.Incumbent != nil && s.Incumbent.Revision != p.svc.GetTarget() && p.spreadsTo(s)
}

// monitored reports whether the update or the move in progress judges t. The revision of an update is new, so its older
// tasks are from before a pause, and count unless they ended then. Those of a rollback or a move can be much older,
// except for canaries to which a second rollback returns.
func (p *planner) monitored(t *Task) bool {
	start := p.svc.GetUpdate().GetStartedAt()
	continued := (p.rollout.Kind == rollout.Update || p.rollout.Canaries > 0) && t.Until() > start
	return t.Revision == p.svc.GetTarget() && t.Desired < taskstate.Remove && (t.CreatedAt >= start || continued)
}

// failed reports whether the end of t is a failure. If the restart condition is ANY or the task is meant to serve, a task
// that completes has failed too. So has a new task during moves, because it replaces one that ran.
func (p *planner) failed(t *Task) bool {
	return t.EndedByItself() && (t.Observed != taskstate.Complete || p.reader.RestartCondition() == modelv1.RestartCondition_RESTART_CONDITION_ANY ||
		p.MeantToServe || p.rollout.Kind == rollout.Moves && t.CreatedAt >= p.svc.GetUpdate().GetStartedAt())
}

// closesPort reports whether t listens on a published port only on loopback, while a task of another
// revision still serves that port.
func (p *planner) closesPort(t *Task) bool {
	return p.WatchesListeners && t.OnLoopback && t.Available() && slices.ContainsFunc(p.wanted, func(s *plannedSlot) bool {
		return p.counts(s.Incumbent) && s.Incumbent.Revision != t.Revision && !s.Incumbent.OnLoopback
	})
}

// firstFailure returns the first monitored incumbent among tasks that has failed, fails its check or stays on loopback, else the first such successor,
// or nil.
func (p *planner) firstFailure(tasks []Task) (first *Task) {
	for i := range tasks {
		t := &tasks[i]
		if (p.failed(t) || t.FailsCheck() || p.closesPort(t) && p.reached(t.RanAt+int64(slot.LoopbackGrace))) && p.monitored(t) && (first == nil || first.Role != roleIncumbent && t.Role == roleIncumbent) {
			first = t
		}
	}
	return first
}

// triedAt returns when a monitored task of s failed or began to run, or 0. The monitoring time and the delay count from there.
func (p *planner) triedAt(s *plannedSlot) int64 {
	switch t := s.Incumbent; {
	case s.failure != nil && (s.failure.Role == roleIncumbent || p.outdated(s)):
		return failedAt(s.failure)
	case t == nil || !p.rollout.InProgress || !p.monitored(t):
		return 0
	case t.EndedByItself():
		return t.ObservedAt
	default:
		return t.RanAt
	}
}

// failedAt returns the time from which a failure counts. For a task that has run and is withdrawn, it is the start of the task, so
// that a check that passes and fails in turns cannot prolong an update.
func failedAt(t *Task) int64 {
	if t.FailsCheck() {
		return cmp.Or(t.RanAt, t.Readiness.GetAt())
	}
	return t.ObservedAt
}

// updateProgress returns the progress of the update in s.
func (p *planner) updateProgress(s *plannedSlot) progress {
	switch t := s.Incumbent; {
	case t.Live() && s.Successor.Withdrawn() && s.Successor.Revision == p.svc.GetTarget(): // it takes over if it returns
		return done
	case s.Successor != nil && (p.outdated(s) && s.Successor.Revision == p.svc.GetTarget() || !t.Runs()): // else it belongs to a drain
		return inProgress
	case p.outdated(s):
		return p.attemptProgress(s.Attempt)
	case t.Live() && t.Kept && p.monitored(t): // the new revision can be why its host has failed
		return inProgress
	case t.Runs(), t.Withdrawn(), s.failure != nil && s.failure.Role == roleIncumbent: // after a failure, the restart policy decides
		return done
	case !t.EndedByItself() || s.stopping:
		return inProgress
	case p.failed(t) && p.rollout.InProgress && p.rollout.Kind != rollout.Rollback: // before a pause
		return waiting
	}
	return done
}

// attemptProgress returns the progress of an outdated slot with the given last attempt, which may be nil. After a failed
// one, the restart policy decides about the next.
func (p *planner) attemptProgress(t *Task) progress {
	if !t.EndedByItself() || !t.Wanted() || t.Revision != p.svc.GetTarget() || p.rollout.InProgress && !p.monitored(t) {
		return waiting
	}
	switch at, again := p.reader.RestartTime(t); {
	case !again:
		return done
	case !p.reached(at):
		return postponed
	}
	return waiting
}

// updatePace is updateProgress for the parallelism. A task that must leave its node gets its turn from the drain.
func (p *planner) updatePace(s *plannedSlot) progress {
	if p.spared(s) {
		return done
	}
	now := p.updateProgress(s)
	if s.Incumbent.Leaves() || p.onlyLacksNode(s) {
		now = postponed
	}
	return p.afterPause(s, now)
}

// onlyLacksNode reports whether s waits for a node that the update cannot give it, and has lost no task to the update. The
// other slots can then go on.
func (p *planner) onlyLacksNode(s *plannedSlot) bool {
	t := s.Incumbent
	if !t.Live() || s.Successor.Placed() {
		return false
	}
	if t.Placed() { // its data can tie it to its node
		return s.Successor != nil && p.Nodes[t.Node].paused() && p.prospect(t, p.svc.GetTarget()) != HasNode
	}
	if p.outdated(s) {
		return p.prospect(t, p.svc.GetTarget()) != HasNode
	}
	return p.rollout.Role != roleIncumbent || !p.monitored(t)
}

// afterPause returns pausing instead of now while the pause after the new task of s lasts.
func (p *planner) afterPause(s *plannedSlot, now progress) progress {
	if (now == done || now == postponed) && p.pausesAfter(p.triedAt(s)) {
		return pausing
	}
	return now
}
