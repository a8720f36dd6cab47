// Package orchestrate decides which tasks a service should have.
//
// Plan is a pure function of a Situation: the service, its tasks, the state of the nodes, and the time. It keeps no
// state between calls, so a new leader continues the work of the previous one. Package schedule chooses the nodes, and
// package reap deletes tasks. A job has a planner of its own, see jobPlanner.
//
// A replicated service has numbered slots, starting at 1. A global service has one slot per node. A task never restarts
// and never moves: its slot gets another one. The task that has the slot is its incumbent, and the revision of a slot is
// that of its last incumbent.
//
// A slot becomes vacant without a plan:
//
//   - If its task ended by itself, the restart policy decides about the next one.
//   - If the node is Down or removed, the task is lost, and the slot gets the next one at once. A node that is
//     Unknown keeps its tasks, and their successors are only prepared, see anticipatesLoss.
//   - A kept task is not lost while its node is Down. It has the slot until a successor is prepared, see replaceKept.
//   - A task that is stuck on its node is lost too, unless that would cause an outage or endanger data, see givesUp.
//
// All planned work is a handover: an update, a rollback, a move, a drain and a violated constraint. A slot gets its turn,
// and then a successor beside the incumbent. Under stop-first the successor is held: its node prepares it, the incumbent
// stops, and after its end the successor is released. Under start-first the incumbent stops when the successor runs. A
// drain has turns of its own, and at its deadline the remaining tasks stop at once.
//
// A withdrawn task keeps its slot, but does not serve. Planned work treats it like a task that has failed: it replaces the task
// first and does not wait for its return, and an update counts a new task that is withdrawn as a failure.
//
// Invariants:
//
//   - A plan stops a task that serves only if its successor runs or is prepared, on a Ready node. The exceptions are a
//     surplus slot, the last tasks of a drain, and stop-first without preparation.
//   - Under stop-first, a task may start only after each other task of its slot has ended or is lost. A task of an
//     exclusive service is lost only when MayRun is false.
//   - No slot gets a turn while as many slots of its queue as the parallelism are in progress, and no task stops for a
//     held successor while as many slots are interrupted.
//   - Only scaling and a forced drain take a service below its minimum of available tasks. A slot that waits for the minimum
//     takes no turn from a slot that does not serve.
//   - Only scaling and the end of a drain stop the last available task of a service with several replicas, see keepsLast.
//   - If the loss of one node would leave fewer tasks than those two rules require, a stop waits for heartbeats, see confirmStop.
//   - A new task has the target revision or that of its slot.
//   - While an update has canaries, only so many slots leave the current revision, and the update does not complete.
//   - Deleting ended tasks that the result does not list as Needed changes no plan.
//   - If the state is already as desired, the plan is empty.
package orchestrate

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A TaskUpdate changes the desired state of a task. RUNNING makes a successor the incumbent of its slot, and UNSPECIFIED changes
// only the reason.
type TaskUpdate struct {
	Task    id.ID
	Desired taskstate.State
	// Reason explains the change to users; it may be empty.
	Reason string
	// Interrupted sets that field of the task.
	Interrupted bool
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
	// Role, Memory and Interrupted are those of the new task.
	Role        modelv1.TaskRole
	Memory      *modelv1.SlotMemory
	Interrupted bool
	// Reason is that of the new task if it gets a node at once. Otherwise the task says why it has none.
	Reason string
	// Run is the run of a job that the new task belongs to.
	Run uint64
}

// A Result is a complete plan.
type Result struct {
	// Slots are independent of each other.
	Slots []SlotPlan
	// Service is the new record of the service; nil leaves it unchanged. Only Current,
	// Previous, Target, Update, Moves and Job can differ from the input.
	Service *modelv1.Service
	// RollbackCause is the failure for which this plan rolls back an update, or "". The status in Service may already be a later one.
	RollbackCause string
	// Nodes has, by slot, the node for a task that has none yet. In other slots, or if that node refuses the task,
	// package schedule chooses.
	Nodes map[uint64]id.ID
	// LastChoices has, by revision, the nodes on which its tasks fail, for schedule.Group.
	LastChoices map[uint64]map[id.ID]int64
	// Starting has, for each revision that nodes have rejected, the number of its tasks that each node is starting, for
	// schedule.Group.
	Starting map[uint64]map[id.ID]int
	// Deferred has the tasks that must get no node yet, because another task of their slot is stopping, as after the return of a lost node.
	Deferred []id.ID
	// Needed has the ended tasks that later plans read. They must not be deleted.
	Needed []id.ID
	// Wake is the next time at which the plan can change without an event; zero means
	// never.
	Wake time.Time
}

// Plan returns the plan for s. Equal situations give equal answers.
func Plan(s Situation) Result {
	p := newPlanner(s)
	p.findLastChoices()
	switch {
	case s.Service.GetRemoving():
		p.removeUnwanted()
	case s.Service.GetOneOff() != nil:
		p.planOneOff()
	case servicemode.IsJob(s.Service.GetSpec()):
		(&jobPlanner{planner: p}).plan()
	default:
		p.planService()
	}
	p.deferReplacements()
	if p.svc != s.Service {
		p.result.Service = p.svc
	}
	return p.result
}

// A planner holds the state of one call of Plan.
type planner struct {
	Situation
	now int64
	// svc is the service record including the changes of this plan.
	svc *modelv1.Service
	// rollout is that of svc.
	rollout rollout.Rollout
	reader  slot.Reader
	slots   []plannedSlot
	// wanted has the slots that the service needs, in order.
	wanted []*plannedSlot
	// proven is true if a task of the target revision has run for the monitoring time of the update.
	proven bool
	// serving and interruptions count the slots that serve and that are interrupted, with the stops that the plan has so far.
	serving, interruptions uint64
	// uncounted is the number of serving slots that do not count towards the minimum of available tasks.
	uncounted uint64
	// availableOn counts the available tasks by node, with the stops that the plan has so far. confirmStop creates it on first use.
	availableOn map[id.ID]uint64
	// newestUnplaced is the CreatedIndex of the newest incumbent that waits for a node, or 0.
	newestUnplaced uint64
	result         Result
}

func newPlanner(s Situation) *planner {
	p := &planner{Situation: s, now: s.Now.UnixNano(), svc: s.Service}
	p.reader = slot.Reader{Policy: s.Service.GetSpec().GetRestart(), Now: p.now, Classify: p.classify}
	p.readRollout()
	p.group()
	for i := range p.slots {
		p.readSlot(&p.slots[i])
	}
	return p
}

// planService plans a service whose tasks run until they are stopped.
func (p *planner) planService() {
	p.selectSlots()
	p.selectCanaries()
	p.removeUnwanted()
	if p.rollout.Kind == rollout.Moves {
		p.advanceMoves()
	} else {
		p.advanceUpdate()
	}
	p.giveTurns()
	for _, s := range p.wanted {
		p.keep(s.Incumbent, s.Attempt, s.Remembered, s.failure)
		p.planSlot(s)
	}
	sortSlotPlans(p.result.Slots)
}

// editService applies change to a copy of the service.
func (p *planner) editService(change func(*modelv1.Service)) {
	if p.svc == p.Service {
		p.svc = proto.CloneOf(p.Service)
	}
	change(p.svc)
	p.readRollout()
}

func (p *planner) readRollout() {
	if p.rollout = rollout.Of(p.svc); p.rollout.Role == roleHeld && !p.Holds {
		p.rollout.Role = roleIncumbent
	}
}

// keep adds tasks to the needed ones. It skips nil, and tasks that package reap keeps anyway.
func (p *planner) keep(tasks ...*Task) {
	for _, t := range tasks {
		if t != nil && !t.Wanted() {
			p.result.Needed = append(p.result.Needed, t.ID)
		}
	}
}

// reached reports whether a log time has come. Otherwise it sets the wake time.
func (p *planner) reached(at int64) bool {
	if at > p.now {
		p.wakeAt(at)
	}
	return at <= p.now
}

// wakeAt sets the wake time of the answer if nanos is earlier.
func (p *planner) wakeAt(nanos int64) {
	if at := time.Unix(0, nanos); p.result.Wake.IsZero() || at.Before(p.result.Wake) {
		p.result.Wake = at
	}
}

// global reports whether the service has one slot per node.
func (p *planner) global() bool { return servicemode.HasNodeSlots(p.Service.GetSpec()) }

func (p *planner) emit(plan SlotPlan) {
	if len(plan.Updates) > 0 || plan.Create != 0 {
		p.result.Slots = append(p.result.Slots, plan)
	}
}
