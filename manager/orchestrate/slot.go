package orchestrate

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/slot"
)

// A plannedSlot is one place for a task, with all its known tasks.
type plannedSlot struct {
	slot.Slot
	number uint64
	node   id.ID
	tasks  []Task // oldest first
	wanted bool
	// canary is true if the slot may leave the current revision before the promotion.
	canary bool

	// stopping is true if the container of a task that must end may still run.
	stopping bool
	// onFaultyNode is true if a task that has not ended is unresponsive, kept, or on a node with a condition. It only orders the turns.
	onFaultyNode bool
	// evacuates is true if the incumbent leaves its node because it is stuck, or the node is Down.
	evacuates bool
	// anticipates is true if the node of the incumbent is silent, and a successor is prepared for its loss.
	anticipates bool
	// isLast is true if the incumbent is the last available task and must stay, and no interrupted slot is about to return.
	// overlaps is true if its successor therefore starts first, whatever the update policy.
	isLast, overlaps bool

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
	p.slots = make([]plannedSlot, 0, min(len(p.Tasks), max(len(p.Nodes), p.replicas())))
	for from := 0; from < len(p.Tasks); {
		number, node := key(&p.Tasks[from])
		to := from + 1
		for ; to < len(p.Tasks); to++ {
			if n, i := key(&p.Tasks[to]); n != number || i != node {
				break
			}
		}
		p.slots = append(p.slots, plannedSlot{number: number, node: node, tasks: p.Tasks[from:to]})
		from = to
	}
}

// readSlot classifies the tasks of s, and finds those that have a part in it.
func (p *planner) readSlot(s *plannedSlot) {
	s.Slot = p.reader.Read(s.tasks)
	p.readCrashLoop(s)
	p.evacuate(s)
	p.replaceKept(s)
	for i := range s.tasks {
		t := &s.tasks[i]
		s.onFaultyNode = s.onFaultyNode || t.Class >= slot.Stopping && (t.Unresponsive || t.Kept || p.Nodes[t.Node].Condition != "")
		s.stopping = s.stopping || (t.Class == slot.Stopping || t.Class == slot.Evicted) && !t.Held()
		if t.Placed() && !t.Held() && t != s.Incumbent && t != s.Successor {
			s.stopping = true // planSlot shuts it down
		}
	}
}

// readCrashLoop sets BetweenCrashes in the incumbent of s. The task before it shows the loop, so it is needed until the loop is over.
func (p *planner) readCrashLoop(s *plannedSlot) {
	t := s.Incumbent
	if t == nil {
		return
	}
	before := slot.Before(s.tasks, t)
	from := t.ServesFrom(before)
	if t.Available() {
		t.BetweenCrashes = !p.reached(from)
	}
	if t.BetweenCrashes || from != 0 && !t.Available() {
		p.keep(before)
	}
}

func compareSlots(a, b SlotPlan) int {
	return cmp.Or(cmp.Compare(a.Slot, b.Slot), id.Compare(a.Node, b.Node))
}

func sortSlotPlans(plans []SlotPlan) { slices.SortFunc(plans, compareSlots) }
