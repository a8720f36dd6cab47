package orchestrate

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
)

// A slot is one place for a task, with all its known tasks.
type slot struct {
	number uint64
	node   id.ID
	tasks  []Task // oldest first
	wanted bool

	// incumbent has the slot, or had it last. It is nil in a new slot.
	incumbent *Task
	// successor is the live task that is to take over, and attempt the last one that has ended before it did.
	successor, attempt *Task
	// remembered is the attempt that the successor has replaced. If it were deleted, an older task that is still stopping would
	// become the attempt.
	remembered *Task
	// stopping is true if the container of a task that must end may still run.
	stopping bool
	// onFaultyNode is true if a task that has not ended is on a node with a condition.
	onFaultyNode bool

	// failure is a task that has failed in the update or the move that is in progress, or nil.
	failure *Task
	// moved is the task that moves to another node, or nil.
	moved *Task
	// hasTurn is true if the slot may begin a handover now.
	hasTurn bool
}

// group sorts the tasks and divides them into slots.
func (p *planner) group() {
	global := p.global()
	key := func(t *Task) (uint64, id.ID) {
		if global {
			return 0, t.Node
		}
		return t.Slot, id.ID{}
	}
	order := func(a, b *Task) int {
		an, ai := key(a)
		bn, bi := key(b)
		return cmp.Or(cmp.Compare(an, bn), id.Compare(ai, bi), cmp.Compare(a.CreatedIndex, b.CreatedIndex), id.Compare(a.ID, b.ID))
	}
	for i := 1; i < len(p.Tasks); i++ {
		if order(&p.Tasks[i-1], &p.Tasks[i]) > 0 { // usually sorted already
			slices.SortFunc(p.Tasks, func(a, b Task) int { return order(&a, &b) })
			break
		}
	}
	p.slots = make([]slot, 0, min(len(p.Tasks), max(len(p.Nodes), p.replicas())))
	for from := 0; from < len(p.Tasks); {
		number, node := key(&p.Tasks[from])
		to := from + 1
		for ; to < len(p.Tasks); to++ {
			if n, i := key(&p.Tasks[to]); n != number || i != node {
				break
			}
		}
		p.slots = append(p.slots, slot{number: number, node: node, tasks: p.Tasks[from:to]})
		from = to
	}
}

// readSlot classifies the tasks of s, and finds those that have a part in it.
func (p *planner) readSlot(s *slot) {
	p.inferUnstored(s.tasks)
	for i := range s.tasks {
		t := &s.tasks[i]
		t.class, t.stopReason = p.classify(t)
		s.onFaultyNode = s.onFaultyNode || t.class >= stopping && p.Nodes[t.Node].Condition != ""
		s.stopping = s.stopping || (t.class == stopping || t.class == evicted) && !t.held()
		s.add(t)
	}
	for i := range s.tasks {
		if t := &s.tasks[i]; t.placed() && !t.held() && t != s.incumbent && t != s.successor {
			s.stopping = true // planSlot shuts it down
		}
	}
}

// add gives t, which is newer than the tasks before, its part in s.
func (s *slot) add(t *Task) {
	switch {
	case t.Desired == taskstate.Remove:
		return
	case t.Role != roleIncumbent && t.live():
		if s.successor = t; s.attempt != nil && s.attempt.Revision != t.Revision {
			return
		}
		s.remembered = s.attempt
	case t.Role != roleIncumbent:
		s.attempt = t
		return
	case s.incumbent == nil || t.Run != 0 || !s.incumbent.outlasts(t):
		s.incumbent = t
	}
	if s.attempt != nil && !s.attempt.wanted() { // t remembers it
		s.attempt = nil
	}
}

// outlasts reports whether t was shut down after the newer task o, or not at all although o was. That is so if t has waited as a
// successor while o was the incumbent.
func (t *Task) outlasts(o *Task) bool {
	return !o.wanted() && (t.wanted() || t.DesiredAt > o.DesiredAt)
}

func compareSlots(a, b SlotPlan) int {
	return cmp.Or(cmp.Compare(a.Slot, b.Slot), id.Compare(a.Node, b.Node))
}

func sortSlotPlans(plans []SlotPlan) { slices.SortFunc(plans, compareSlots) }
