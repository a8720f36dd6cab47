package orchestrate

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
)

// maxReplicas limits the replicas of one plan, whatever the service record contains.
const maxReplicas = 1 << 20

func (p *planner) replicas() int {
	return int(min(p.Service.GetSpec().GetReplicated().GetReplicas(), maxReplicas))
}

// selectSlots finds the slots that the service needs, and adds missing ones.
func (p *planner) selectSlots() {
	if p.global() {
		p.selectNodeSlots()
	} else {
		p.selectNumberedSlots()
	}
	p.wanted = make([]*plannedSlot, 0, len(p.slots))
	for i := range p.slots {
		if s := &p.slots[i]; s.wanted {
			p.wanted = append(p.wanted, s)
		}
	}
}

// removeUnwanted gives the desired state REMOVE to the tasks of all other slots.
func (p *planner) removeUnwanted() {
	for i := range p.slots {
		s := &p.slots[i]
		if s.wanted {
			continue
		}
		plan := SlotPlan{Slot: s.number, Node: s.node}
		for j := range s.tasks {
			if t := &s.tasks[j]; t.Desired < taskstate.Remove {
				plan.Updates = append(plan.Updates, TaskUpdate{Task: t.ID, Desired: taskstate.Remove})
			}
		}
		p.emit(plan)
	}
}

// inUse reports whether the slot has a task whose desired state is not REMOVE.
func (s *plannedSlot) inUse() bool { return cmp.Or(s.Incumbent, s.Successor, s.Attempt) != nil }

func (p *planner) selectNumberedSlots() {
	used := make([]*plannedSlot, 0, len(p.slots))
	for i := range p.slots {
		if p.slots[i].inUse() {
			used = append(used, &p.slots[i])
		}
	}
	want := p.replicas()
	if len(used) > want && want > 0 && !p.SlotsHaveData {
		p.sortByWorth(used)
	}
	for _, s := range used[:min(want, len(used))] {
		s.wanted = true
	}
	if len(used) < want {
		p.grow(want - len(used))
	}
}

// sortByWorth sorts slots so that a scale down keeps the first ones: those whose task is available and may stay, evenly
// spread. The others keep their order.
func (p *planner) sortByWorth(slots []*plannedSlot) {
	var staying, leaving, idle []*plannedSlot
	for _, s := range slots {
		switch {
		case !s.Incumbent.Available(), s.Incumbent.Kept:
			idle = append(idle, s)
		case s.Incumbent.Leaves(), s.Incumbent.Unresponsive, s.Incumbent.Stranded:
			leaving = append(leaving, s)
		default:
			staying = append(staying, s)
		}
	}
	paths := make(map[id.ID][]string)
	for _, s := range staying {
		if node := s.Incumbent.Node; paths[node] == nil {
			if p.Zones != nil {
				paths[node] = p.Zones(node)
			}
			paths[node] = append(paths[node], node.String())
		}
	}
	interleave(staying, paths, 0)
	p.preferCanaries(staying)
	copy(slots, slices.Concat(staying, leaving, idle))
}

// interleave sorts slots so that each prefix is spread as evenly as possible over the values that the paths of their
// nodes have at level, and within each value over those of the next level. Among equals, lower numbers come first.
func interleave(slots []*plannedSlot, paths map[id.ID][]string, level int) {
	if len(slots) < 2 || level == len(paths[slots[0].Incumbent.Node]) {
		return
	}
	groups := make(map[string][]*plannedSlot)
	for _, s := range slots {
		value := paths[s.Incumbent.Node][level]
		groups[value] = append(groups[value], s)
	}
	position := make(map[*plannedSlot]int, len(slots))
	for _, group := range groups {
		interleave(group, paths, level+1)
		for i, s := range group {
			position[s] = i
		}
	}
	slices.SortFunc(slots, func(a, b *plannedSlot) int {
		return cmp.Or(cmp.Compare(position[a], position[b]), cmp.Compare(a.number, b.number))
	})
}

// grow adds n slots: the lowest numbers that are not in use.
func (p *planner) grow(n int) {
	made := make([]plannedSlot, 0, n)
	at := 0
	for number := uint64(1); n > 0; number++ {
		for at < len(p.slots) && p.slots[at].number < number {
			at++
		}
		switch {
		case at == len(p.slots) || p.slots[at].number > number:
			made = append(made, plannedSlot{number: number, wanted: true})
			n--
		case !p.slots[at].wanted:
			p.slots[at].wanted = true
			n--
		}
	}
	p.slots = append(p.slots, made...)
	slices.SortFunc(p.slots, func(a, b plannedSlot) int { return cmp.Compare(a.number, b.number) })
}
