package store

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A planApplier applies the plan of one service. A move changes only tasks, so the planApplier checks
// the versions of service and nodes once for all moves.
type planApplier struct {
	*state
	moves   *logv1.ServicePlan
	service *Conflict
	nodes   []nodeCheck
}

// nodeCheck caches the check of one node.
type nodeCheck struct {
	seen     bool
	node     id.ID
	conflict *Conflict
}

func (s *state) newPlanApplier(plan *logv1.ServicePlan) *planApplier {
	a := &planApplier{state: s, moves: plan, nodes: make([]nodeCheck, len(plan.GetNodes()))}
	a.service = s.expect(&logv1.Expect{Kind: KindService, Key: plan.GetService(), Version: plan.GetVersion()})
	if a.service == nil && plan.GetVersion() == 0 {
		a.service = conflictf(KindService, plan.GetService(), "does not exist, its tasks cannot be moved")
	}
	return a
}

// move applies slot completely, or rolls it back and returns the cause.
func (a *planApplier) move(slot *logv1.SlotPlan) *Conflict {
	if a.service != nil {
		return a.service
	}
	undo, changes := a.mark()
	c := a.updateTasks(slot.GetUpdates())
	if c == nil && slot.GetCreate() != nil {
		c = a.makeTask(slot.GetCreate())
	}
	if c != nil {
		a.rollback(undo, changes)
	}
	return c
}

func (a *planApplier) updateTasks(updates []*logv1.TaskUpdate) *Conflict {
	for _, u := range updates {
		old, ok := a.task(id.Of(u.GetTask()))
		if !ok {
			return conflictf(KindTask, u.GetTask(), "does not exist")
		}
		if old.DecidedIndex != u.GetVersion() {
			return outdated(KindTask, u.GetTask(), old.DecidedIndex, u.GetVersion())
		}
		if u.GetDelete() {
			if bad := a.removeTask(old); bad != nil {
				return bad
			}
			continue
		}
		// The report arrived after the plan was made.
		if old.Run != 0 && old.Observed == taskstate.Complete && old.Desired <= taskstate.Running && u.GetDesired() == taskstate.Shutdown {
			return conflictf(KindTask, u.GetTask(), "has completed, so its job does not replace it")
		}
		node, bad := a.node(u.GetNode())
		if bad != nil {
			return bad
		}
		if bad := a.decideTask(old, taskDecision{desired: u.GetDesired(), node: node,
			attachments: AttachmentsFromProto(u.GetAttachments()), volumes: u.GetVolumes(), reason: u.Reason,
			takesOver: u.GetTakesOver(), interrupted: u.GetInterrupted(), clusterVolumes: idsFromProto(u.GetClusterVolumes())}); bad != nil {
			return bad
		}
	}
	return nil
}

func (a *planApplier) makeTask(m *logv1.TaskCreate) *Conflict {
	node, bad := a.node(m.GetNode())
	if bad != nil {
		return bad
	}
	t := &Task{
		ID: id.Of(m.GetTask()), Service: id.Of(a.moves.GetService()), Node: node,
		Revision: m.GetRevision(), Slot: m.GetSlot(), Run: m.GetRun(), Desired: taskstate.Running, Reason: m.GetReason(),
		Attachments: AttachmentsFromProto(m.GetAttachments()), Role: m.GetRole(), Memory: m.GetMemory(), Interrupted: m.GetInterrupted(),
		ClusterVolumes: idsFromProto(m.GetClusterVolumes()),
	}
	if t.Held() {
		t.Desired = taskstate.Ready
	}
	if refusesTakenSlots(a.cluster) {
		if bad := a.slotTaken(t, m.GetMayRunWith()); bad != nil {
			return bad
		}
	}
	return a.addTask(t, m.GetVolumes())
}

// slotTaken returns a Conflict if the slot of t has another task that is meant to run,
// unless the plan lists that task in beside, or one that has completed in the same run. The planner read that the slot is free, and
// an absence has no version to expect. Without this check, two plans from one state would
// create two tasks.
func (a *planApplier) slotTaken(t *Task, beside [][]byte) *Conflict {
	snap := Snapshot{state: a.state}
	held := snap.TasksBySlot(t.Service, t.Slot)
	if t.Slot == 0 {
		held = snap.TasksByNode(t.Node)
	}
	for other := range held {
		if other.Service != t.Service || other.Slot != t.Slot {
			continue
		}
		if t.Run != 0 && other.Run == t.Run && other.Observed == taskstate.Complete && other.Desired <= taskstate.Running {
			return conflictf(KindTask, other.ID.Bytes(), "has completed in the run of the new task")
		}
		if !other.HoldsReplica() {
			continue
		}
		if !slices.ContainsFunc(beside, func(x []byte) bool { return id.Of(x) == other.ID }) {
			return conflictf(KindTask, other.ID.Bytes(), "already has the slot of the new task")
		}
	}
	return nil
}

// node returns the node with the given number in the plan, the zero id for number 0.
func (a *planApplier) node(number uint32) (id.ID, *Conflict) {
	if number == 0 {
		return id.ID{}, nil
	}
	if uint64(number) > uint64(len(a.nodes)) {
		return id.ID{}, conflictf(KindNode, nil, "has number %d in a plan with %d nodes", number, len(a.nodes))
	}
	g := &a.nodes[number-1]
	if !g.seen {
		planned := a.moves.GetNodes()[number-1]
		*g = nodeCheck{seen: true, node: id.Of(planned.GetNode())}
		g.conflict = a.expect(&logv1.Expect{Kind: KindNode, Key: planned.GetNode(), Version: planned.GetVersion()})
		if g.conflict == nil {
			g.conflict = a.placeable(g.node)
		}
	}
	return g.node, g.conflict
}

// mergeReports merges a node's reports of its tasks.
func (s *state) mergeReports(r *logv1.Reports) {
	node := id.Of(r.GetNode())
	for _, seen := range r.GetObservations() {
		st := seen.GetStatus()
		if st == nil {
			st = &modelv1.TaskStatus{State: seen.GetState(), AgentAt: r.GetAt() + seen.GetAgentAt(), ExitCode: seen.ExitCode}
		}
		s.mergeReport(id.Of(seen.GetTask()), node, st)
	}
}

// unknownMoves reports whether plan has fields that this version does not know.
func unknownMoves(plan *logv1.ServicePlan) bool {
	if len(plan.ProtoReflect().GetUnknown()) > 0 {
		return true
	}
	for _, n := range plan.GetNodes() {
		if len(n.ProtoReflect().GetUnknown()) > 0 {
			return true
		}
	}
	for _, slot := range plan.GetSlots() {
		if len(slot.ProtoReflect().GetUnknown()) > 0 || len(slot.GetCreate().ProtoReflect().GetUnknown()) > 0 || unknownAttachments(slot.GetCreate().GetAttachments()) {
			return true
		}
		for _, u := range slot.GetUpdates() {
			if len(u.ProtoReflect().GetUnknown()) > 0 || unknownAttachments(u.GetAttachments()) {
				return true
			}
		}
	}
	return false
}

// unknownAttachments reports whether an attachment has a field or a kind of address that this
// version does not know.
func unknownAttachments(all []*modelv1.Attachment) bool {
	return slices.ContainsFunc(all, func(a *modelv1.Attachment) bool {
		return len(a.ProtoReflect().GetUnknown()) > 0 || len(a.GetAddress()) != len(Attachment{}.Address)
	})
}

// unknownReports reports whether r holds a field that this version does not know.
func unknownReports(r *logv1.Reports) bool {
	return len(r.ProtoReflect().GetUnknown()) > 0 || slices.ContainsFunc(r.GetObservations(), func(seen *logv1.TaskObservation) bool {
		return len(seen.ProtoReflect().GetUnknown()) > 0 || len(seen.GetStatus().ProtoReflect().GetUnknown()) > 0
	})
}
