package orchestrate

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A slot is one place for a task. It holds all known tasks of that place and the state
// that the planner derives from them.
type slot struct {
	number uint64
	node   id.ID
	tasks  []Task // oldest first
	wanted bool

	// newest is the latest task with desired state RUNNING. Without one, it is the latest
	// task whose desired state is not REMOVE.
	newest *Task
	// current is the live task that holds the slot. The planner prefers the target
	// revision, then the task that has progressed furthest, then the oldest.
	current *Task
	// outgoing is the task of another revision that stays until the new task runs.
	outgoing *Task
	// running is true if a live task of the slot runs.
	running bool
	// stopping is true if a task that must end before its successor starts may still run.
	stopping bool
	// tried is the first task of the current update that ran or ended by itself, triedAt the time at
	// which it did; nil and 0 if there is none.
	tried   *Task
	triedAt int64
	// failed is a task of the current update that failed.
	failed *Task
	// moved is the task that moves to another node, or nil.
	moved *Task
	// failedMove is the successor of the moved task that has failed on another node, or nil.
	failedMove *Task
	// onFaultyNode is true if a task that has not ended is on a node with a condition.
	onFaultyNode bool
	// mayUpdate is true if the update may change this slot now.
	mayUpdate bool
}

// taskClass is the planner's classification of a task.
type taskClass uint8

const (
	dead     taskClass = iota // ended, or will never be placed
	lost                      // its node is Down or removed, or has a condition and did not start it
	stopping                  // desired state is past RUNNING, not ended yet
	evicted                   // must shut down: its node drains or does not satisfy the constraints
	live                      // should run, and is on a usable node or not placed yet
)

// classifyTask classifies t. For a lost or evicted task it also returns the reason.
func (p *planner) classifyTask(t *Task) (taskClass, string) {
	if taskstate.Terminal(t.Observed) {
		return dead, ""
	}
	if t.Node.IsZero() {
		if t.Desired > taskstate.Running {
			return dead, ""
		}
		return live, ""
	}
	n, ok := p.Nodes[t.Node]
	if p.Service.GetSpec().GetExclusive() {
		if class, why := classifyExclusive(t, n, ok); class != live {
			return class, why
		}
	}
	switch {
	case !ok:
		return lost, "its node was removed from the cluster"
	case n.State == modelv1.NodeState_NODE_STATE_DOWN:
		return lost, "node " + n.Name + " is down"
	case n.Condition != "" && t.Observed < taskstate.Starting && !p.global():
		return lost, "node " + n.Name + " " + n.Condition
	case t.Desired > taskstate.Running:
		return stopping, ""
	case n.Availability == modelv1.Availability_AVAILABILITY_DRAIN:
		return evicted, "node " + n.Name + " is drained"
	}
	if p.ViolatedConstraint != nil {
		if why := p.ViolatedConstraint(t.Revision, t.Node); why != "" {
			return evicted, "node " + n.Name + " no longer satisfies " + why
		}
	}
	return live, ""
}

// classifyExclusive classifies a task of an exclusive service whose node does not confirm that it runs. It returns live
// for the others, which are like those of any service. member is false if n is not part of the cluster.
func classifyExclusive(t *Task, n Node, member bool) (taskClass, string) {
	const waits = ": its successor starts when its container has surely ended"
	switch {
	case !t.MayRun:
		return lost, "the lease of its node has ended"
	case t.Desired > taskstate.Running:
		return stopping, ""
	case !member:
		return evicted, "its node is not part of the cluster" + waits
	case n.State == modelv1.NodeState_NODE_STATE_DOWN:
		return evicted, "node " + n.Name + " is down" + waits
	case n.Condition != "" && t.Observed < taskstate.Starting:
		return evicted, "node " + n.Name + " " + n.Condition + waits
	}
	return live, ""
}

// selectSlots marks the slots that the service needs, and adds missing ones.
func (p *planner) selectSlots() {
	if p.global() {
		p.selectNodeSlots()
		return
	}
	want := int(min(p.Service.GetSpec().GetReplicated().GetReplicas(), maxReplicas))
	held := make([]*slot, 0, len(p.slots))
	for i := range p.slots {
		if p.slots[i].held() {
			held = append(held, &p.slots[i])
		}
	}
	if len(held) > want {
		p.shrink(held, want)
		return
	}
	for _, s := range held {
		s.wanted = true
	}
	p.grow(want - len(held))
}

// maxReplicas limits the replicas of one plan, whatever the service record contains.
const maxReplicas = 1 << 20

// held reports whether the slot has a task whose desired state is not REMOVE.
func (s *slot) held() bool {
	return slices.ContainsFunc(s.tasks, func(t Task) bool { return t.Desired < taskstate.Remove })
}

// shrink keeps want of the held slots: first those with a running task, then the lowest
// numbers.
func (p *planner) shrink(held []*slot, want int) {
	runs := make(map[*slot]int, len(held))
	for _, sl := range held {
		for i := range sl.tasks {
			if s, _ := p.classifyTask(&sl.tasks[i]); s == live && sl.tasks[i].Observed == taskstate.Running {
				runs[sl] = -1
			}
		}
	}
	slices.SortStableFunc(held, func(a, b *slot) int {
		return cmp.Or(cmp.Compare(runs[a], runs[b]), cmp.Compare(a.number, b.number))
	})
	for _, s := range held[:want] {
		s.wanted = true
	}
}

// grow adds n slots: the lowest numbers that are not in use.
func (p *planner) grow(n int) {
	made := make([]slot, 0, n)
	at := 0
	for number := uint64(1); n > 0; number++ {
		for at < len(p.slots) && p.slots[at].number < number {
			at++
		}
		switch {
		case at == len(p.slots) || p.slots[at].number > number:
			made = append(made, slot{number: number, wanted: true})
			n--
		case !p.slots[at].wanted:
			p.slots[at].wanted = true
			n--
		}
	}
	p.slots = append(p.slots, made...)
	slices.SortFunc(p.slots, func(a, b slot) int { return cmp.Compare(a.number, b.number) })
}

// selectNodeSlots selects a slot on every node that accepts new tasks of the service, and
// keeps the slots on nodes that may keep their tasks.
func (p *planner) selectNodeSlots() {
	seen := make(map[id.ID]bool, len(p.slots))
	for i := range p.slots {
		s := &p.slots[i]
		seen[s.node] = true
		s.wanted = p.acceptsTasks(s.node, false) || (s.held() && p.keepsSlot(s))
	}
	for node := range p.Nodes {
		if !seen[node] && p.acceptsTasks(node, true) {
			p.slots = append(p.slots, slot{node: node, wanted: true})
		}
	}
	slices.SortFunc(p.slots, func(a, b slot) int { return id.Compare(a.node, b.node) })
}

// acceptsTasks reports whether a global service starts a new task on the node. first is true if
// it would be the first one there.
func (p *planner) acceptsTasks(node id.ID, first bool) bool {
	return p.acceptsRevision(p.svc.GetTarget(), node, first)
}

func (p *planner) acceptsRevision(revision uint64, node id.ID, first bool) bool {
	n, ok := p.Nodes[node]
	return ok && n.State == modelv1.NodeState_NODE_STATE_READY && n.Condition == "" &&
		n.Availability != modelv1.Availability_AVAILABILITY_PAUSE && p.keepsRevision(revision, node) &&
		(p.Refused == nil || !p.Refused(revision, node, first))
}

// keepsSlot reports whether a global service keeps a slot that has tasks.
func (p *planner) keepsSlot(s *slot) bool {
	newest := s.tasks[len(s.tasks)-1].Revision
	excluded := newest != p.svc.GetTarget() && p.ExcludesAnew != nil && p.ExcludesAnew(newest, s.node)
	return !excluded && p.keepsRevision(p.svc.GetTarget(), s.node)
}

func (p *planner) keepsRevision(revision uint64, node id.ID) bool {
	n, ok := p.Nodes[node]
	if !ok || n.Availability == modelv1.Availability_AVAILABILITY_DRAIN {
		return false
	}
	return p.ViolatedConstraint == nil || p.ViolatedConstraint(revision, node) == ""
}
