package orchestrate

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/slot"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// progress is the progress of the planned work in one slot.
type progress uint8

const (
	waiting    progress = iota // for its turn
	postponed                  // wants no turn now, for example before the next attempt after a failure
	inProgress                 // counts towards the parallelism
	pausing                    // in the delay after its new task; this ends by itself, so it also counts on a faulty node
	done
)

// giveTurns ends the handovers that are not needed any more, and marks the slots that may begin one. The slots whose tasks
// must leave their nodes have a queue of their own, so that a drain and an update never wait for each other's turns.
func (p *planner) giveTurns() {
	p.evictOverdue()
	drains := false
	for _, s := range p.wanted {
		switch t := s.Incumbent; {
		case s.awaitsReplacement():
			p.countReplacement(s)
			p.yieldToUpdate(s)
		case p.serves(t):
			p.serving++
			if !p.counts(t) {
				p.uncounted++
			}
			if p.unproven(s) {
				p.interruptions++
			}
		case t.Live() && !t.Placed():
			p.newestUnplaced = max(p.newestUnplaced, t.CreatedIndex)
		case s.onFaultyNode: // it may never go on, so it delays only the turns of such slots
		case p.betweenTasks(s):
			p.interruptions++
		}
		drains = drains || s.Incumbent.Leaves()
	}
	if p.available() == 1 {
		p.findLast()
	}
	for _, s := range p.wanted {
		s.anticipates = p.anticipatesLoss(s)
		if s.Successor != nil && !p.needsSuccessor(s) {
			s.abandonSuccessor()
		}
		if s.anticipates { // it interrupts nothing, so all slots go at once
			s.hasTurn = s.Successor == nil
		}
		if s.evacuates { // as after the loss of a node, all slots go at once
			s.hasTurn = p.drainProgress(s) == waiting
		}
	}
	if drains {
		p.limitTurns(p.drainProgress)
	}
	if p.rollout.Kind == rollout.Moves {
		p.limitTurns(p.movePace)
	} else if p.rollout.SpreadsTarget {
		p.limitTurns(p.updatePace)
	}
	p.recordBlock()
}

// due reports whether planned work replaces the incumbent of s.
func (p *planner) due(s *plannedSlot) bool {
	return s.Incumbent.Leaves() || p.outdated(s) || s.moved != nil && s.moved == s.Incumbent
}

// interrupted reports whether planned work has stopped a task of s, and no later one has served or failed.
func (s *plannedSlot) interrupted() bool {
	return s.Incumbent != nil && s.Incumbent.Interrupted && !s.Incumbent.EndedByItself() && !s.Incumbent.Withdrawn()
}

// betweenTasks reports whether planned work has interrupted s, and s waits only for a stop or a start. No other empty slot uses
// up the parallelism, because it can stay empty for ever.
func (p *planner) betweenTasks(s *plannedSlot) bool {
	switch t := s.Incumbent; {
	case !s.interrupted(), t.Runs():
		return false
	case t.Live():
		return t.Placed()
	}
	return s.stopping || s.Successor.Placed() || !p.refuses(s, p.nextRevision(s))
}

// unproven reports whether s serves with a task of an update that has no proof yet, and is in the pause after its turn.
// The task may still fail, so the slot counts as interrupted, unless that would block its own drain.
func (p *planner) unproven(s *plannedSlot) bool {
	return p.rollout.InProgress && !p.proven && !s.Incumbent.Leaves() && p.pausesAfter(p.triedAt(s))
}

// mayInterrupt reports whether the serving incumbent of s may stop before its successor runs. The parallelism limits the
// interruptions of a drain and an update together. The minimum of available tasks applies in addition.
func (p *planner) mayInterrupt(s *plannedSlot) bool {
	most := p.rollout.Policy.GetParallelism()
	return p.maySpare(s.Incumbent) && (most == 0 || p.interruptions < most)
}

// limitTurns gives turns to waiting slots, until as many are in progress as the parallelism allows.
// Slots on faulty nodes count for the others only while they pause. Slots that wait for the minimum of available tasks go last
// and count only for each other, because the repair of another slot can be what they wait for.
func (p *planner) limitTurns(progressOf func(*plannedSlot) progress) {
	var queue, blockedQueue []*plannedSlot
	busy, heldUp, blocked := 0, 0, 0
	for _, s := range p.wanted {
		if p.skipped(s) {
			continue
		}
		switch now := progressOf(s); {
		case now == waiting && p.awaitsMinimum(s):
			blockedQueue = append(blockedQueue, s)
		case now == waiting:
			queue = append(queue, s)
		case now == inProgress && s.Successor != nil && p.awaitsMinimum(s):
			blocked++
		case now == inProgress && s.onFaultyNode:
			heldUp++
		case now == inProgress, now == pausing:
			busy++
		}
	}
	free := int(min(cmp.Or(p.rollout.Policy.GetParallelism(), 2*maxReplicas), 2*maxReplicas)) - busy
	give := func(queue []*plannedSlot) {
		if free <= 0 {
			return
		}
		slices.SortStableFunc(queue, func(a, b *plannedSlot) int { return cmp.Compare(a.turnOrder(), b.turnOrder()) })
		for _, s := range queue {
			if s.onFaultyNode {
				free, heldUp = free-heldUp, 0
			}
			if free <= 0 {
				return
			}
			s.hasTurn = true
			free--
		}
	}
	if blocked > 0 { // a lost slot needs no repair, and is back sooner without a turn
		queue = slices.DeleteFunc(queue, func(s *plannedSlot) bool { return s.Incumbent.Class == slot.Lost })
	}
	give(queue)
	free -= blocked
	give(blockedQueue)
}

// turnOrder returns the position of a slot in the queue; lower goes first.
func (s *plannedSlot) turnOrder() int {
	switch {
	case s.onFaultyNode: // the node may be unable to stop the task
		return 3
	case s.failure != nil, s.Incumbent.Leaves() && s.Attempt.EndedByItself(): // it has had a turn
		return 2
	case s.Attempt.EndedByItself(): // a continued update begins where it has failed
		return 0
	case s.Incumbent.Available() && !s.Incumbent.BetweenCrashes:
		return 1
	}
	return 0 // the handover interrupts nothing
}

// pausesAfter reports whether the pause of the update policy after the given time lasts, and sets the wake time.
func (p *planner) pausesAfter(since int64) bool {
	c := p.rollout.Policy
	pause := c.GetDelay()
	if p.awaitsMonitoring() {
		pause = max(pause, c.GetMonitor())
	}
	return since != 0 && c.GetParallelism() > 0 && !p.reached(since+pause)
}

// awaitsMonitoring reports whether the next step waits until the previous task has run for the monitoring time. A revision whose
// update has ended counts as proven.
func (p *planner) awaitsMonitoring() bool {
	r := p.rollout
	isProven := !r.Paused && (p.proven || !r.InProgress)
	if p.TrustsProof && r.Kind == rollout.Update && isProven {
		return false
	}
	// A second rollback returns to the revision that the first one has left, which may never have worked.
	undoesRollback := r.Kind == rollout.Rollback && r.InProgress && Baseline(p.svc) != p.svc.GetTarget()
	isWanted := r.Policy.GetWait() == modelv1.UpdateWait_UPDATE_WAIT_MONITORED || undoesRollback && !p.proven
	return isWanted && r.Policy.GetFailureAction() != modelv1.FailureAction_FAILURE_ACTION_CONTINUE
}
