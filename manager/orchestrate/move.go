package orchestrate

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// MoveTasks makes s, which the caller must own, move tasks to other nodes. Users see that as an update, so no
// update may be in progress or paused.
func MoveTasks(s *modelv1.Service, moves []*modelv1.TaskMove, now int64) {
	s.Moves = moves
	s.Update = &modelv1.UpdateStatus{
		State: modelv1.UpdateState_UPDATE_STATE_UPDATING, StartedAt: now, Message: "moving tasks to other nodes"}
}

// A move replaces the task moved of a slot by one on the node to.
type move struct {
	*plannedSlot
	to id.ID
}

// advanceMoves takes the place of advanceUpdate while the service has moves. It never pauses or rolls back. If a new task
// fails after it has taken over, the old node gets the next one at once. The other tasks then stay, unless the update policy
// tolerates the failure.
func (p *planner) advanceMoves() {
	moves := p.findMoves()
	halted := p.rollout.Paused || p.tooManyFailures() != nil // stored moves of an earlier version can be paused
	var failure *Task
	moved, ended, last := 0, true, int64(0)
	p.result.Nodes = make(map[uint64]id.ID, len(moves))
	for _, m := range moves {
		failure = cmp.Or(failure, m.failure)
		next := m.to
		if t := p.failedMove(m); t != nil {
			if next = m.moved.Node; t.Node != next {
				t.StopReason = phrase.FailedMove
			}
		}
		if p.stays(m, halted) {
			m.moved = nil
			continue
		}
		if m.failure == nil && m.Incumbent.Live() && m.Incumbent.Node == m.to {
			moved++
		}
		m.hasTurn, p.result.Nodes[m.number] = p.returns(m.plannedSlot), next
		ended, last = ended && p.moveProgress(m.plannedSlot) == done, max(last, p.triedAt(m.plannedSlot))
	}
	if ended && !p.monitors(last) {
		p.end(modelv1.UpdateState_UPDATE_STATE_COMPLETED, p.movesMessage(moved, len(moves), failure))
	}
}

// findMoves returns the moves in the wanted slots. Only tasks that are newer than the moved one count as failures.
func (p *planner) findMoves() (moves []move) {
	next := make(map[id.ID]id.ID, len(p.svc.GetMoves()))
	for _, m := range p.svc.GetMoves() {
		task, _ := id.FromBytes(m.GetTask()) // a zero id matches no task
		next[task], _ = id.FromBytes(m.GetNode())
	}
	for _, s := range p.wanted {
		at := slices.IndexFunc(s.tasks, func(t Task) bool { return !next[t.ID].IsZero() && t.Desired < taskstate.Remove && !t.Held() })
		if at >= 0 {
			s.moved, s.failure = &s.tasks[at], p.firstFailure(s.tasks[at+1:])
			p.keep(s.moved)
			moves = append(moves, move{s, next[s.moved.ID]})
		}
	}
	return moves
}

// stays reports whether the planner gives up a move. It gives up none whose task it has stopped, or whose successor is available.
func (p *planner) stays(m move, halted bool) bool {
	if !m.moved.Live() || m.Successor.Placed() {
		return (halted || m.Successor.Withdrawn()) && m.moved.Wanted() && !m.Successor.Available()
	}
	return halted || m.failure != nil || p.Accepts != nil && !p.Accepts(m.moved.Revision, m.to)
}

// returns reports whether the moved task of the slot, or the first one after it, has just failed. The next task starts at
// once and whatever the restart policy says, because the service had a working task before the move.
func (p *planner) returns(s *plannedSlot) bool {
	return s.moved != nil && p.failed(s.Incumbent) && (s.failure == nil || s.failure == s.Incumbent)
}

// failedMove returns the first new task of m that has failed, or nil. That can have been before a pause. A task from
// before the moved one was stopped belongs to an earlier update or move.
func (p *planner) failedMove(m move) *Task {
	if m.Incumbent != m.moved && p.returns(m.plannedSlot) && m.Incumbent.CreatedAt >= m.moved.DesiredAt {
		return m.Incumbent
	}
	if m.failure.Withdrawn() { // it keeps running where it is
		return nil
	}
	return m.failure
}

// moveProgress returns the progress of the move in a slot. A slot without a move is in progress while it waits for a
// running task, so that it delays the moves.
func (p *planner) moveProgress(s *plannedSlot) progress {
	switch t := s.Incumbent; {
	case s.Successor != nil, p.returns(s):
	case t.Live() && t == s.moved:
		return waiting
	case t.Runs(), t.Withdrawn(), s.failure != nil && (t.Live() || t.EndedByItself()), p.reader.Exhausted(t):
		return done
	}
	return inProgress
}

// movePace is moveProgress for the parallelism. A move that has failed delays the others until a task runs in its slot
// again, or the restart policy allows none.
func (p *planner) movePace(s *plannedSlot) progress {
	switch {
	case s.Incumbent.Leaves():
		return postponed
	case s.moved == nil:
		return p.moveProgress(s)
	case s.Incumbent.Withdrawn(): // it may never return
	case s.failure != nil && !s.Incumbent.Runs() && !p.reader.Exhausted(s.Incumbent):
		return inProgress
	}
	return p.afterPause(s, p.moveProgress(s))
}

// movesMessage returns the result of the moves. wanted counts those in slots that still exist, and failed is the first task that has
// failed, or nil.
func (p *planner) movesMessage(moved, wanted int, failed *Task) string {
	total := len(p.svc.GetMoves())
	switch {
	case failed != nil:
		return phrase.MovesFailed(moved, total, fmt.Sprintf("task %s %s", failed.ID, failureText(failed)))
	case p.rollout.Paused:
		return phrase.TasksNotMoved(p.svc.GetUpdate().GetMessage())
	case moved < wanted:
		return phrase.MovesFailed(moved, total, "a task does not run on its next node")
	}
	return phrase.TasksMoved(moved, total)
}
