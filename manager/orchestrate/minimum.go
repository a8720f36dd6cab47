package orchestrate

import (
	"fmt"
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// This file has the rules for the minimum of a service, ServiceSpec.min_available. Planned work stops a task that may serve in two
// places: a handover asks mayInterrupt, and evictOverdue stops the tasks that do not wait for a successor. Both also apply
// the rule for the last available task, which is in last_task.go.

// minimum returns the number of available tasks that planned work must leave, or 0.
func (p *planner) minimum() uint64 { return p.Service.GetSpec().GetMinAvailable() }

// counts reports whether t, which may be nil, counts towards the minimum. A task that is about to be lost or to crash again does not.
func (p *planner) counts(t *Task) bool {
	return p.serves(t) && !t.Stranded && !t.BetweenCrashes && !p.Nodes[t.Node].ShutsDown
}

// mayServe reports whether the stop of t could cost its service an available task. Unlike serves, it is also true on a node that is
// silent for a moment, and for a kept task that no other node can take. It does not read the class of t.
func (p *planner) mayServe(t *Task) bool {
	n := p.Nodes[t.Node]
	isLost := t.ProgramEnded || n.down() && (!t.Kept || t.Movable && p.prospect(t, t.Revision) == HasNode) || n.ShutsDown
	return t.Role == roleIncumbent && taskstate.Available(t.Observed, t.Readiness) && !isLost
}

// protects reports whether the minimum can keep t on a node that t must leave, even after the deadline.
func (p *planner) protects(t *Task) bool {
	return p.minimum() > 0 && !p.OfTeam && !p.Nodes[t.Node].Forced && p.mayServe(t)
}

// leavesMinimum reports whether the minimum is left after the stop of t, if the given number of tasks count now.
func (p *planner) leavesMinimum(t *Task, available uint64) bool {
	return available > p.minimum() || available == p.minimum() && !p.counts(t)
}

// available returns the number of slots that count towards the minimum, after the stops that the plan has so far.
func (p *planner) available() uint64 { return max(p.serving, p.uncounted) - p.uncounted }

// maySpare reports whether the service can do without the serving incumbent t until its successor runs. A drain that overrides the
// minimum still waits for the slots that planned work has interrupted.
func (p *planner) maySpare(t *Task) bool {
	if t.BetweenCrashes {
		return true
	}
	isOnlyOne := p.serving == 1 || p.available() == 1 && p.counts(t)
	if isOnlyOne && p.keepsLast(t) {
		return false
	}
	if p.minimum() == 0 || p.leavesMinimum(t, p.available()) {
		return true
	}
	return t.Leaves() && !p.protects(t) && p.interruptions == 0
}

// awaitsMinimum reports whether only more available tasks can let the handover of s go on.
func (p *planner) awaitsMinimum(s *plannedSlot) bool {
	return p.serves(s.Incumbent) && !p.maySpare(s.Incumbent) && p.stopsFirst(s)
}

// stopsFirst reports whether the handover of s stops the incumbent before the successor runs.
func (p *planner) stopsFirst(s *plannedSlot) bool {
	if s.Successor.Placed() {
		return s.Successor.Held()
	}
	return p.successorRole(s) != roleOverlapping
}

// countAvailable counts the slots whose task counts towards the minimum, and the slots that planned work has interrupted and that
// wait only for a stop or a start.
func (p *planner) countAvailable() (available, returning uint64) {
	for _, s := range p.wanted {
		switch {
		case p.counts(s.Incumbent):
			available++
		case !s.onFaultyNode && p.betweenTasks(s):
			returning++
		}
	}
	return available, returning
}

// mustLeave reports whether t, which may be nil, may serve on a node that is drained or violates its constraints.
func (p *planner) mustLeave(t *Task) bool {
	return t.Leaves() && p.mayServe(t) && p.leaveReason(t, p.Nodes[t.Node]) != ""
}

// overdue reports whether t, which may be nil, would have been evicted if its service had no minimum.
func (p *planner) overdue(t *Task) bool {
	return p.mustLeave(t) && (t.Displaced || !p.awaitsSuccessor(t, p.Nodes[t.Node]))
}

// evictOverdue evicts as many overdue tasks as the minimum allows. classify cannot do that, because it sees one task at a time.
func (p *planner) evictOverdue() {
	if !slices.ContainsFunc(p.wanted, func(s *plannedSlot) bool { return p.overdue(s.Incumbent) }) {
		return
	}
	available, _ := p.countAvailable()
	for _, s := range p.wanted {
		if t := s.Incumbent; p.overdue(t) && p.mayEvict(s, available) {
			if p.counts(t) {
				available--
			}
			t.Class, s.stopping = slot.Evicted, true
		}
	}
}

// mayEvict reports whether the overdue incumbent of s may stop, if the given number of tasks count now.
func (p *planner) mayEvict(s *plannedSlot, available uint64) bool {
	switch t := s.Incumbent; {
	case p.protects(t):
		return p.leavesMinimum(t, available) && p.confirmStop(s)
	case !p.counts(t), p.hasAllSlots(t.Node):
		return true
	}
	return available > 1 && !p.awaitsSteadyTask(s.Incumbent) && p.confirmStop(s)
}

// confirmStop is the last check before the incumbent of s stops, and counts the stop if it returns true. A host that has just
// died is Ready for some more seconds. So if the loss of one node would leave too few tasks, enough of the remaining tasks must be
// on nodes that have sent a heartbeat since the decision.
func (p *planner) confirmStop(s *plannedSlot) bool {
	t := s.Incumbent
	if p.Heard == nil || !p.counts(t) {
		return true
	}
	if p.availableOn == nil {
		p.availableOn = make(map[id.ID]uint64)
		for _, o := range p.wanted {
			if p.counts(o.Incumbent) {
				p.availableOn[o.Incumbent.Node]++
			}
		}
	}
	left := maps.Clone(p.availableOn)
	if left[t.Node]--; p.counts(s.Successor) {
		left[s.Successor.Node]++
	}
	var total, most, heard uint64
	for _, n := range left {
		total, most = total+n, max(most, n)
	}
	if needed := min(p.required(t), total); total-most < needed {
		for node, n := range left {
			if n > 0 && p.Heard(node, t.ID) {
				heard += n
			}
		}
		if heard < needed {
			return false
		}
	}
	p.availableOn = left
	return true
}

// recordBlock stores in the status of the update whether the minimum blocks it. The usual wait for a slot that the update itself
// has interrupted is not a block.
func (p *planner) recordBlock() {
	blocked := ""
	if p.rollout.InProgress {
		available, returning := p.countAvailable()
		if available+returning <= max(p.minimum(), 1) && slices.ContainsFunc(p.wanted, p.blocksUpdate) {
			blocked = p.describeBlock(available)
		}
	}
	if blocked != p.svc.GetUpdate().GetBlocked() {
		p.editService(func(s *modelv1.Service) { s.Update.Blocked = blocked })
	}
}

// blocksUpdate reports whether the update or the move of s waits for the minimum.
func (p *planner) blocksUpdate(s *plannedSlot) bool {
	return (p.awaitsMinimum(s) || s.lacksRoomToOverlap()) && (s.moved == s.Incumbent || p.updateProgress(s) != done)
}

func (p *planner) describeBlock(available uint64) string {
	if p.minimum() == 0 {
		return fmt.Sprintf("a stop would leave none of the %d tasks available (--min-available 0 allows that)", len(p.wanted))
	}
	return fmt.Sprintf("--min-available %d does not allow another stop: %d of %d tasks are available", p.minimum(), available, len(p.wanted))
}

// BlockedTasks returns the tasks that must leave their nodes, and that keep running for the minimum of the service or as its
// last available task. why is the reason for users.
func BlockedTasks(s Situation) (tasks []id.ID, why string) {
	p := newPlanner(s)
	p.selectSlots()
	p.findLast()
	available, returning := p.countAvailable()
	for _, s := range p.wanted {
		t, blocked := s.Incumbent, false
		switch {
		case !p.mustLeave(t):
		case p.protects(t):
			blocked = p.overdue(t) && !p.leavesMinimum(t, available) || p.stopsFirst(s) && !p.leavesMinimum(t, available+returning)
		case p.overdue(t):
			blocked = s.isLast && !p.hasAllSlots(t.Node)
		default:
			blocked = s.isLast && p.stopsFirst(s) || s.lacksRoomToOverlap()
		}
		if blocked {
			tasks = append(tasks, t.ID)
		}
	}
	return tasks, p.describeBlock(available)
}

// A Departure describes how the tasks of a service leave a node.
type Departure struct {
	Node id.ID
	// AtOnce is true if the tasks stop together, without a wait for successors.
	AtOnce bool
	// Homeless has the slots whose next task finds no node.
	Homeless map[uint64]bool
}

// LowestAvailable returns how few tasks would be available at the worst moment of a departure, if the minimum did not delay it.
// It includes the tasks that are leaving other nodes. ok is false if the departure interrupts no slot.
func LowestAvailable(s Situation, d Departure) (lowest uint64, ok bool) {
	n := s.Nodes[d.Node]
	s.Nodes, s.OfTeam, n.Forced = maps.Clone(s.Nodes), false, false // otherwise classify would evict the tasks in question
	s.Nodes[d.Node] = n
	p := newPlanner(s)
	p.selectSlots()
	// A lost slot stays without a task. The other slots are interrupted one after the other, so they cost at most one task.
	var here, elsewhere struct{ lost, interrupted uint64 }
	for _, s := range p.wanted {
		t := s.Incumbent
		if !p.mustLeave(t) {
			continue
		}
		lost, cost := d.AtOnce || d.Homeless[s.number] && !s.Successor.Placed(), &elsewhere
		if t.Node == d.Node {
			ok, cost = ok || lost || p.stopsFirst(s), &here
		}
		switch {
		case !p.counts(t):
		case lost:
			cost.lost++
		case p.stopsFirst(s):
			cost.interrupted = 1
		}
	}
	available, returning := p.countAvailable()
	if !d.AtOnce {
		available += returning
	}
	// On one node, the slots that find another node go first.
	return available - elsewhere.lost - max(here.lost+elsewhere.interrupted, here.interrupted), ok
}
