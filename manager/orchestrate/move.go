package orchestrate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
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

// failedMoveReason marks a task that has failed on the next node of a move, so that it uses no restart attempt after the
// move has ended. Stored tasks have this text: it must not change.
const failedMoveReason = "the move to this node has failed"

// A move replaces the task moved of a slot by one on the node to.
type move struct {
	*slot
	to id.ID
	// successor is a live task of the slot that is newer than the moved one and does not give way to it, or nil.
	successor *Task
}

// advanceMoves takes the place of advanceUpdate while the service has moves. It never pauses or rolls back.
func (p *planner) advanceMoves() {
	moves := p.findMoves()
	halted := p.paused() || // leaders of feature level 2 pause after a failure
		p.config().GetFailureAction() != modelv1.FailureAction_FAILURE_ACTION_CONTINUE && p.tooManyFailures() != nil
	var failed *Task
	moved, ended, last := 0, true, int64(0)
	p.result.Nodes = make(map[uint64]id.ID, len(moves))
	for _, m := range moves {
		failed = cmp.Or(failed, m.failed)
		if t := p.failedSuccessor(m); t != nil && t.Node != m.moved.Node {
			m.failedMove = t
		}
		if p.stays(m, halted) {
			m.moved, m.triedAt = nil, 0
			continue
		}
		if m.current == m.moved && m.successor != nil { // start-first
			m.current, m.outgoing = m.successor, m.moved
		}
		if m.failed == nil && m.current != nil && m.current.Node == m.to {
			moved++
		}
		m.mayUpdate, p.result.Nodes[m.number] = p.returns(m.slot), p.nextNode(m)
		ended, last = ended && p.moveProgress(m.slot) == done, max(last, m.triedAt)
	}
	if ended && !p.monitors(last) {
		p.end(modelv1.UpdateState_UPDATE_STATE_COMPLETED, p.movesMessage(moved, len(moves), failed))
		return
	}
	p.selectUpdates(p.movePace)
}

// findMoves returns the moves in the wanted slots. Only the successors of moved tasks count as attempts.
func (p *planner) findMoves() (moves []move) {
	next := make(map[id.ID]id.ID, len(p.svc.GetMoves()))
	for _, m := range p.svc.GetMoves() {
		task, _ := id.FromBytes(m.GetTask()) // a zero id matches no task
		next[task], _ = id.FromBytes(m.GetNode())
	}
	for i := range p.slots {
		s := &p.slots[i]
		s.tried, s.triedAt, s.failed = nil, 0, nil
		at := slices.IndexFunc(s.tasks, func(t Task) bool { return !next[t.ID].IsZero() && t.Desired < taskstate.Remove })
		if at < 0 || !s.wanted {
			continue
		}
		s.moved = &s.tasks[at]
		m := move{slot: s, to: next[s.moved.ID]}
		for j := at + 1; j < len(s.tasks); j++ {
			p.recordAttempt(s, &s.tasks[j])
			if class, _ := p.classifyTask(&s.tasks[j]); class == live && !p.givesWay(&s.tasks[j]) {
				m.successor = &s.tasks[j]
			}
		}
		p.keep(s.moved, s.tried, s.failed)
		moves = append(moves, m)
	}
	return moves
}

// stays reports whether the planner gives up a move. It gives up none whose task it has stopped.
func (p *planner) stays(m move, halted bool) bool {
	if m.current != m.moved || m.successor != nil {
		return halted && m.moved.Desired <= taskstate.Running
	}
	return halted || m.wasTried() || p.Accepts != nil && !p.Accepts(m.moved.Revision, m.to)
}

// returns reports whether the moved task of the slot, or its first successor, has just failed. The next task starts at once
// and whatever the restart policy says, because the service had a working task before the move.
func (p *planner) returns(s *slot) bool {
	return s.moved != nil && s.current == nil && p.failedItself(s.newest) && (s.failed == nil || s.failed == s.newest)
}

// failedSuccessor returns the first task of m that has failed, or nil. That can have been before a pause. A task from
// before the moved one was stopped belongs to an earlier update or move.
func (p *planner) failedSuccessor(m move) *Task {
	if m.failed == nil && m.newest != m.moved && p.returns(m.slot) && m.newest.CreatedAt >= m.moved.DesiredAt {
		return m.newest
	}
	return m.failed
}

// nextNode returns the node for a new task in the slot of m: the old one after a successor has failed.
func (p *planner) nextNode(m move) id.ID {
	if p.failedSuccessor(m) != nil {
		return m.moved.Node
	}
	return m.to
}

// moveProgress returns the progress of the move in a slot. A slot without a move is in progress while it waits for a
// running task, so that it delays the moves.
func (p *planner) moveProgress(s *slot) progress {
	switch {
	case s.current != nil && s.current == s.moved:
		return notStarted
	case s.current != nil:
		return p.successorProgress(s)
	case s.newest != nil && !s.stopping && endedByItself(s.newest) && !p.returns(s):
		if _, again := p.restartTime(s, s.newest); !again || s.failed != nil {
			return done // the restart policy decides now
		}
	}
	return inProgress
}

// movePace is moveProgress for the parallelism. A move that has failed delays the others until a task runs in its slot
// again, or the restart policy allows none.
func (p *planner) movePace(s *slot) progress {
	if s.failed != nil && !s.running {
		if _, again := p.restartTime(s, s.newest); again || s.current != nil {
			return inProgress
		}
	}
	return p.moveProgress(s)
}

// movesMessage returns the result of the moves. wanted counts those in slots that still exist, and failed is the first task that has
// failed, or nil. Clients recognize a failure by the colon.
func (p *planner) movesMessage(moved, wanted int, failed *Task) string {
	text := fmt.Sprintf("%d of %d tasks moved", moved, len(p.svc.GetMoves()))
	switch {
	case failed != nil:
		return fmt.Sprintf("%s: task %s %s", text, failed.ID, failureText(failed.Observed))
	case p.paused():
		return strings.Replace(p.svc.GetUpdate().GetMessage(), "update paused", "tasks not moved", 1)
	case moved < wanted:
		return text + ": a task does not run on its next node"
	}
	return text
}

// moveReason explains to users why the planner stops t. It is empty unless t moves.
func (s *slot) moveReason(t *Task) string {
	if t == s.moved {
		return "moved to balance the nodes"
	}
	return ""
}
