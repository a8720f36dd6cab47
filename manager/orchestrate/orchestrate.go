// Package orchestrate decides which tasks a service should have.
//
// Plan is a pure function of a Situation: the service, all its tasks, the state of the
// nodes, and the time. It keeps no state between calls. It derives restarts, rolling
// updates and their failures from the tasks, so a new leader continues the work of the
// previous one. Package schedule chooses the nodes, and package reap deletes tasks.
//
// A job has a planner of its own, see jobPlanner. The rest of this comment is about services
// whose tasks run until they are stopped.
//
// A replicated service has numbered slots, starting at 1. A global service has one slot
// per node. A slot has at most one task that should run, except during a start-first
// update. A task never restarts and never moves: the planner creates a successor in the
// same slot.
//
//   - If a task ended by itself, the restart policy decides about a successor.
//   - If the node of a task is Down or removed, the task is lost. The planner shuts it down
//     and creates its successor at once, whatever the restart policy says.
//   - If the node of a task drains or does not satisfy the constraints, the planner shuts
//     the task down and creates its successor after it has ended.
//   - A node that is Unknown keeps its tasks, and they get no successors.
//   - A node with a condition keeps the tasks that have reached STARTING. The planner shuts
//     the others down and creates their successors at once, because such a node may not
//     report an end. A global service leaves them: it has no other node for them.
//   - A global service skips a node that gets no new tasks, also during an update. The task
//     that is there stays.
//   - All tasks of a surplus slot, or of a service that is being removed, get the desired
//     state REMOVE.
//   - The tasks of an exclusive service get a successor only after they have ended, or the leases of their lost
//     node have (see package exclusive).
//   - MoveTasks lists tasks that get a successor on another node, with the pace and order of an update. A task
//     stays if its next node does not accept it any more. If a successor fails, the old node gets the next
//     one at once, and the other tasks stay unless the update policy tolerates the failure.
//
// Invariants:
//
//   - Under stop-first, a slot gets a successor only after each of its tasks has ended, is
//     lost, or has not started on a node with a condition.
//   - A slot of an exclusive service gets no successor while MayRun is true for one of its tasks.
//   - An update stops no running slot while as many slots as its parallelism are in
//     progress. Slots that a node with a condition delays count only for slots on such
//     nodes.
//   - If the state is already as desired, the plan is empty.
package orchestrate

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Task contains the fields of a task that planning needs. Times are Unix nanoseconds of
// log time.
type Task struct {
	ID, Node id.ID
	Revision uint64
	Slot     uint64
	// Run is the number of the job's run that the task belongs to.
	Run          uint64
	CreatedIndex uint64
	Desired      taskstate.State
	Observed     taskstate.State
	CreatedAt    int64
	DesiredAt    int64
	ObservedAt   int64
	// HostLost is true if the task ended because its host rebooted. This does not count
	// as a failure, and the successor starts without a restart delay.
	HostLost bool
	// MayRun is true for a task of an exclusive service that has not ended, until the leases of its node have.
	MayRun bool
	// Reason is that of the last TaskUpdate that had one, or why the task waits for a node.
	Reason string
}

// A Node is the state of one member of the cluster.
type Node struct {
	ID           id.ID
	Name         string
	State        modelv1.NodeState
	Availability modelv1.Availability
	// Condition describes why the node gets no new tasks, for example "has a full disk".
	// Empty means that it has no condition.
	Condition string
	// JoinedAt is the log time at which the node joined, in Unix nanoseconds.
	JoinedAt int64
}

// A Situation is the complete input of Plan.
type Situation struct {
	Service *modelv1.Service
	// Tasks are all tasks of the service, in any order. Plan sorts them in place.
	Tasks []Task
	// Nodes are all members of the cluster.
	Nodes map[id.ID]Node
	// ViolatedConstraint returns why a task of the revision must not be on the node, or "" if it may
	// be. It must be a pure function. Nil allows every task on every node.
	ViolatedConstraint func(revision uint64, node id.ID) string
	// ExcludesAnew reports whether the target revision adds a constraint to the given one that keeps its tasks from
	// the node. Plan calls it only for a global service. It must be a pure function. Nil excludes no node.
	ExcludesAnew func(revision uint64, node id.ID) bool
	// Refused reports whether the node gets no new task of the revision now, although it keeps
	// the tasks that it has. first is true if the service has never had a task there; a later
	// task can use the room of its predecessor. Plan calls it only for a global service,
	// because package schedule chooses the nodes of the others. It must be a pure function.
	// Nil refuses nothing.
	Refused func(revision uint64, node id.ID, first bool) bool
	// Accepts reports whether the node accepts a new task of the revision now. Plan calls it only for the
	// next node of a task that moves. It must be a pure function. Nil accepts every task.
	Accepts func(revision uint64, node id.ID) bool
	// KeptRuns is the cluster setting for the number of ended runs of a job that are kept.
	// Zero means the default; a negative value keeps as many as possible.
	KeptRuns int
	// Now is log time or later.
	Now time.Time
	// Clock is the leader's clock, which schedules follow. Log time can be days ahead of it after a wrong clock
	// was set right. Zero means Now.
	Clock time.Time
}

// A TaskUpdate changes the desired state of a task.
type TaskUpdate struct {
	Task    id.ID
	Desired taskstate.State
	// Reason explains the change to users; it may be empty.
	Reason string
}

// A SlotPlan is the change in one slot. It applies completely or not at all.
type SlotPlan struct {
	// Slot is 0 in a global service.
	Slot uint64
	// Node is the slot's node in a global service, zero in a replicated one.
	Node    id.ID
	Updates []TaskUpdate
	// Create is the revision of the new task; 0 creates none.
	Create uint64
	// Run is the run of a job that the new task belongs to.
	Run uint64
}

// An Result is a complete plan.
type Result struct {
	// Slots are independent of each other.
	Slots []SlotPlan
	// Service is the new record of the service; nil leaves it unchanged. Only Current,
	// Previous, Target, Update, Moves and Job can differ from the input.
	Service *modelv1.Service
	// Nodes has, by slot, the node for a task that has none yet. In other slots, or if that node refuses the task,
	// package schedule chooses.
	Nodes map[uint64]id.ID
	// Needed has the tasks from which the planner derives the progress of an update or a move. They must not be deleted.
	Needed []id.ID
	// Wake is the next time at which the plan can change without an event; zero means
	// never.
	Wake time.Time
}

// Plan returns the plan for s. Equal situations give equal answers.
func Plan(s Situation) Result {
	p := &planner{Situation: s, now: s.Now.UnixNano(), svc: s.Service}
	p.group()
	if s.Service.GetRemoving() {
		for i := range p.slots {
			p.remove(&p.slots[i])
		}
		return p.result
	}
	if IsJob(s.Service.GetSpec()) {
		return planJob(s)
	}
	p.selectSlots()
	p.classify()
	if len(s.Service.GetMoves()) > 0 {
		p.advanceMoves()
	} else {
		p.advanceUpdate()
		p.selectUpdates(p.progress)
	}
	for i := range p.slots {
		if s := &p.slots[i]; s.wanted {
			p.planSlot(s)
		} else {
			p.remove(s)
		}
		if p.updating() {
			p.keep(p.slots[i].tried) // the time of the update in the slot counts from there
		}
	}
	if p.svc != s.Service {
		p.result.Service = p.svc
	}
	return p.result
}

// keep adds tasks to the needed ones. It skips nil.
func (p *planner) keep(tasks ...*Task) {
	for _, t := range tasks {
		if t != nil {
			p.result.Needed = append(p.result.Needed, t.ID)
		}
	}
}

// A planner holds the state of one call of Plan.
type planner struct {
	Situation
	now int64
	// svc is the service record including the changes of this plan.
	svc    *modelv1.Service
	slots  []slot
	result Result
}

// wakeAt sets the wake time of the answer if nanos is earlier.
func (p *planner) wakeAt(nanos int64) {
	if at := time.Unix(0, nanos); p.result.Wake.IsZero() || at.Before(p.result.Wake) {
		p.result.Wake = at
	}
}

// global reports whether the service has one slot per node.
func (p *planner) global() bool { return HasNodeSlots(p.Service.GetSpec()) }

// group sorts the tasks and divides them into slots.
func (p *planner) group() {
	global := p.global()
	key := func(t *Task) (uint64, id.ID) {
		if global {
			return 0, t.Node
		}
		return t.Slot, id.ID{}
	}
	order := func(a, b Task) int {
		an, ai := key(&a)
		bn, bi := key(&b)
		return cmp.Or(cmp.Compare(an, bn), id.Compare(ai, bi),
			cmp.Compare(a.CreatedIndex, b.CreatedIndex), id.Compare(a.ID, b.ID))
	}
	if !slices.IsSortedFunc(p.Tasks, order) { // usually sorted already
		slices.SortFunc(p.Tasks, order)
	}
	p.slots = make([]slot, 0, len(p.Tasks))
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

// remove sets the desired state of every task in the slot to REMOVE.
func (p *planner) remove(s *slot) {
	plan := SlotPlan{Slot: s.number, Node: s.node}
	for i := range s.tasks {
		if t := &s.tasks[i]; t.Desired < taskstate.Remove {
			plan.Updates = append(plan.Updates, TaskUpdate{Task: t.ID, Desired: taskstate.Remove})
		}
	}
	p.emit(plan)
}

func (p *planner) emit(plan SlotPlan) {
	if len(plan.Updates) > 0 || plan.Create != 0 {
		p.result.Slots = append(p.result.Slots, plan)
	}
}
