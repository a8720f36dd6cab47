package reconcile

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/reap"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A servicePlanner converts the plans of one service into units.
type servicePlanner struct {
	*round
	service *modelv1.Service
	id      id.ID
	// tasks contains all tasks of the service, by slot and age.
	tasks   []*store.Task
	buffers taskBuffers
	// changed contains the tasks that a slot plan of this round changes.
	changed map[id.ID]bool
	pages   planPages
	// named has the nodes that the plan names, by slot.
	named map[uint64]id.ID
	// deferred has the tasks that get no node yet.
	deferred []id.ID
	// running contains the tasks of a global service that should run, by slot. inSlot creates it on first
	// use.
	running map[slotKey][]*store.Task
	// unpinned has the results of unpinnedCopies, which creates it on first use.
	unpinned map[string]Copies
	// takenCopies has the results of isTaken, and the copies that this plan gives away.
	takenCopies map[nodeVolume]bool
	// follower decides for followed, which creates it on first use.
	follower *Follower
	// givenUp is the stuck task of a job that this plan replaces, or nil.
	givenUp *store.Task
	// missesVolume is true if a task waits for a pinned volume that the restored state does not know.
	missesVolume bool
	// failedOver is true if this plan has preferred the nodes with the image for a task.
	failedOver bool
}

// overlappingTasks returns the tasks that should run in the slot until the new task of plan runs. It
// leaves out the tasks that plan itself stops.
func (sp *servicePlanner) overlappingTasks(plan orchestrate.SlotPlan) (tasks [][]byte) {
	for _, t := range sp.inSlot(slotKey{plan.Slot, plan.Node}) {
		stops := slices.ContainsFunc(plan.Updates, func(update orchestrate.TaskUpdate) bool {
			return update.Task == t.ID && update.Desired > taskstate.Running
		})
		if !stops {
			tasks = append(tasks, t.ID.Bytes())
		}
	}
	return tasks
}

// inSlot returns the tasks of a slot that should run.
func (sp *servicePlanner) inSlot(key slotKey) []*store.Task {
	if key.slot != 0 { // sp.tasks is sorted by slot, so a step of an update needs no map of all slots
		from, _ := slices.BinarySearchFunc(sp.tasks, key.slot, compareSlot)
		to, _ := slices.BinarySearchFunc(sp.tasks, key.slot+1, compareSlot)
		return slices.DeleteFunc(slices.Clone(sp.tasks[from:to]), func(t *store.Task) bool { return !t.HoldsReplica() })
	}
	if sp.running == nil {
		sp.running = make(map[slotKey][]*store.Task)
		for _, t := range sp.tasks {
			if t.HoldsReplica() {
				sp.running[slotOf(t)] = append(sp.running[slotOf(t)], t)
			}
		}
	}
	return sp.running[key]
}

func compareSlot(t *store.Task, slot uint64) int { return cmp.Compare(t.Slot, slot) }

// placeWithPredecessor places a task on the node of the task that it replaces, if the old task
// stays until the new one runs. Both count as one replica there. It tries only nodes that suit.
func (sp *servicePlanner) placeWithPredecessor(r placementRequest, g *schedule.Group, suits func(node id.ID) bool) (id.ID, bool) {
	if g.MaxPerNode == 0 || r.held {
		return id.ID{}, false // without a limit per node, Place has already tried this node
	}
	for _, t := range sp.inSlot(slotKey{slot: r.slot}) {
		isPredecessor := t != r.task && !t.Node.IsZero() && !sp.changed[t.ID]
		if isPredecessor && suits(t.Node) && sp.scheduler().PlaceWithPredecessor(g, t.Node) {
			return t.Node, true
		}
	}
	return id.ID{}, false
}

func anyNode(id.ID) bool { return true }

// A placementRequest is a task that needs a node: a new one, or an existing one without a node.
type placementRequest struct {
	index int // index of the slot plan that creates the task; -1 for an existing task
	task  *store.Task
	slot  uint64
	held  bool
	// canWait is true for a held task whose slot still serves.
	canWait bool
}

// A placement is the node of a task with its address in each network, or the reason why the
// task has no node.
type placement struct {
	node           id.ID
	attachments    []*modelv1.Attachment
	volumes        []*modelv1.Volume // the pinned ones
	clusterVolumes [][]byte
	reason         string
}

// awaitsPredecessor is the reason of a deferred task.
const awaitsPredecessor = "waits until the former task of its slot has stopped"

// planTasks chooses nodes for the new tasks of the slot plans and for tasks that still wait for a
// node. It adds the results to the pages.
func (sp *servicePlanner) planTasks(moves []orchestrate.SlotPlan, o *outcome) {
	for _, plan := range moves {
		for _, update := range plan.Updates {
			sp.changed[update.Task] = true
		}
	}
	for _, task := range sp.deferred {
		if t := sp.snap.Task(task); !sp.changed[task] && !sp.hasPinnedVolumes(t.Revision, t.Slot) { // placePinned waits too, and names the volume
			sp.changed[task], o.unplaced = true, true
			sp.updatePending(t, placement{reason: awaitsPredecessor})
		}
	}
	places := sp.place(moves, o)
	for _, i := range sp.byNode(moves, places) {
		sp.addSlotPlan(moves[i], places[i], o)
	}
}

// byNode returns the order in which to store the slot plans, grouped by node. Those of one
// node are then in one or two pages, so the node receives nearly all its new tasks at
// once. In slot order, each page would contain some tasks of every node.
func (sp *servicePlanner) byNode(moves []orchestrate.SlotPlan, places []placement) []int {
	order, nodes := make([]int, len(moves)), make([]id.ID, len(moves))
	for i, plan := range moves {
		order[i], nodes[i] = i, places[i].node
		if nodes[i].IsZero() && len(plan.Updates) > 0 {
			nodes[i] = sp.snap.Task(plan.Updates[0].Task).Node
		}
	}
	slices.SortStableFunc(order, func(a, b int) int { return id.Compare(nodes[a], nodes[b]) })
	return order
}

// place returns for each slot plan the placement of its new task. Within a slot, it places
// waiting tasks before new ones, and adds their plans to the pages itself.
func (sp *servicePlanner) place(moves []orchestrate.SlotPlan, o *outcome) []placement {
	places := make([]placement, len(moves))
	if o.global {
		for i, plan := range moves {
			if plan.Create != 0 {
				places[i] = sp.placeOnOwnNode(plan, o)
			}
		}
		return places
	}
	requests := make(map[uint64][]placementRequest) // by revision
	for _, t := range sp.tasks {
		if t.Node.IsZero() && t.Desired <= taskstate.Running && !t.Terminal() && !sp.changed[t.ID] {
			requests[t.Revision] = append(requests[t.Revision], placementRequest{index: -1, task: t, slot: t.Slot, held: t.Held()})
		}
	}
	for i, plan := range moves {
		if plan.Create != 0 {
			requests[plan.Create] = append(requests[plan.Create], placementRequest{index: i, slot: plan.Slot, held: isHeld(plan)})
		}
	}
	for number := range requests {
		for i, r := range requests[number] {
			requests[number][i].canWait = r.held && !slices.ContainsFunc(sp.inSlot(slotKey{slot: r.slot}), sp.isOnDownNode)
		}
		slices.SortFunc(requests[number], comparePlacementRequests)
	}
	for _, number := range slices.Sorted(maps.Keys(requests)) {
		place := sp.placeRevision
		if sp.awaitsLeases() {
			place = placeLater
		} else if slices.ContainsFunc(requests[number], func(r placementRequest) bool { return sp.hasPinnedVolumes(number, r.slot) }) {
			place = sp.placePinned
		} else if sp.snap.Cluster().GetHistoryIndex() != 0 {
			place = sp.placeRestored
		}
		if sp.hasClusterVolumes(number) {
			place = sp.withClusterVolumes(place)
		}
		for i, p := range place(number, requests[number], o) {
			if r := requests[number][i]; r.index >= 0 {
				places[r.index] = p
			} else {
				sp.updatePending(r.task, p)
			}
		}
	}
	return places
}

// placeRevision places tasks of one revision: first those that have data, a named node or a copy of a volume, then the others.
func (sp *servicePlanner) placeRevision(number uint64, requests []placementRequest, o *outcome) []placement {
	g, places := sp.group(revision{sp.id, number}), make([]placement, len(requests))
	var free []int
	for i, r := range requests {
		if data := sp.withSlotData(nil, number, r.slot); len(data) > 0 {
			places[i] = sp.placeWithVolumes(data, number, r, o)
		} else {
			free = append(free, i)
		}
	}
	var rest []placementRequest
	var at []int // index in requests for each of rest
	for _, i := range free {
		r := requests[i]
		if node, named := sp.named[r.slot]; named && sp.accepts(number, node) {
			old := sp.predecessorOf(g, r)
			sp.vacate(g, old)
			places[i] = sp.placeOn(g, number, node, old, o)
		} else if p, found := sp.placeWithCopy(number, r, o); found {
			places[i] = p
		} else {
			rest, at = append(rest, r), append(at, i)
		}
	}
	for i, p := range sp.placeGroup(g, number, rest, o) {
		places[at[i]] = p
	}
	return places
}

// accepts reports whether a node accepts a new task of a revision now.
func (sp *servicePlanner) accepts(number uint64, node id.ID) bool {
	reason, _ := sp.scheduler().Refusal(sp.group(revision{sp.id, number}), node)
	return reason == ""
}

func isHeld(plan orchestrate.SlotPlan) bool { return plan.Role == modelv1.TaskRole_TASK_ROLE_HELD }

// predecessorOf returns the task in whose room the task of r is placed, or nil.
func (sp *servicePlanner) predecessorOf(g *schedule.Group, r placementRequest) *schedule.Predecessor {
	if !r.held && len(g.Volumes) == 0 {
		return nil
	}
	return sp.predecessor(sp.id, slotKey{slot: r.slot}, r.held)
}

// overlapped returns the task that runs until the task of r does, or nil. It keeps its room, but must not count for spreading.
func (sp *servicePlanner) overlapped(r placementRequest) *schedule.Predecessor {
	for _, t := range sp.inSlot(slotKey{slot: r.slot}) {
		if t.Run == 0 && sp.staysRunning(t) {
			return &schedule.Predecessor{Node: t.Node, Wanted: true}
		}
	}
	return nil
}

func (sp *servicePlanner) staysRunning(t *store.Task) bool {
	return t.HoldsReplica() && t.Observed == taskstate.Running && !sp.changed[t.ID]
}

// maxSearches limits the tasks of a revision for which one round searches all nodes one by one.
const maxSearches = 50

// placeGroup places tasks of one revision with the requirements of g, as if their predecessors had ended. If the tasks need room,
// that takes one pass over the nodes for each. After maxSearches, or after a task has found no node, the others get
// the node of their predecessor or are placed together.
func (sp *servicePlanner) placeGroup(g *schedule.Group, number uint64, requests []placementRequest, o *outcome) []placement {
	olds := make([]*schedule.Predecessor, len(requests))
	for i, r := range requests {
		olds[i] = sp.predecessorOf(g, r)
		sp.vacate(g, cmp.Or(olds[i], sp.overlapped(r)))
	}
	if !g.NeedsRoom() || cmp.Or(olds...) == nil {
		return sp.placeTogether(g, number, requests, o)
	}
	places, searches := make([]placement, len(requests)), maxSearches
	var rest []placementRequest
	var at []int // index in requests for each of rest
	for i, old := range olds {
		if searches > 0 {
			sp.inPlaceOf(g, old, func() id.ID {
				places[i] = sp.placeTogether(g, number, requests[i:i+1], o)[0]
				return places[i].node
			})
			if searches--; places[i].node.IsZero() {
				searches = 0
			}
			continue
		}
		if old != nil {
			places[i] = sp.placeOn(g, number, old.Node, old, o)
		}
		if places[i].node.IsZero() {
			rest, at = append(rest, requests[i]), append(at, i)
		}
	}
	for i, p := range sp.placeTogether(g, number, rest, o) {
		if old := olds[at[i]]; p.node.IsZero() && old != nil && sp.isUnreachable(old.Node) && sp.allowsUnreachable(rest[i].slot) {
			if stays := sp.placeOn(asLastResort(g), number, old.Node, old, o); !stays.node.IsZero() {
				p = stays
			}
		}
		places[at[i]] = p
	}
	return places
}

// placeTogether places tasks of one revision with the requirements of g. It places only as many as can
// have an address in each network of the revision.
func (sp *servicePlanner) placeTogether(g *schedule.Group, number uint64, requests []placementRequest, o *outcome) []placement {
	networks := sp.templateNetworks(number)
	left, shortage := sp.startable(number, len(requests), o)
	g = sp.preferringImage(g, number, requests[:left])
	decided := sp.placeAroundBrokenPairs(g, requests[:left])
	out, placeAsLastResort := sp.scheduler().Place(g, left-len(decided)), sp.lastResort(g)
	places, chosen := make([]placement, len(requests)), out.Nodes
	for i, r := range requests {
		p := &places[i]
		if left == 0 {
			p.reason = shortage
			continue
		}
		if node, ok := decided[i]; ok {
			p.node = node
		} else if len(chosen) > 0 {
			p.node, chosen = chosen[0], chosen[1:]
		} else if node, ok := sp.placeWithPredecessor(r, g, anyNode); ok {
			p.node = node
		} else {
			refusal := out
			if out.FitsOnUnreachable && sp.allowsUnreachable(r.slot) {
				p.node, refusal = placeAsLastResort()
			}
			if p.node.IsZero() {
				p.reason = refusal.Reason
				o.addRefusal(refusal)
				continue
			}
		}
		p.attachments = sp.attach(networks)
		left--
	}
	return places
}

// addRefusal records that a task found no node.
func (o *outcome) addRefusal(out schedule.Outcome) {
	if out.Reason != "" {
		o.unplaced, o.lacksResources = true, o.lacksResources || out.LacksResources
	}
}

// wakeAt makes the service dirty at t at the latest.
func (o *outcome) wakeAt(t time.Time) {
	if o.wake.IsZero() || t.Before(o.wake) {
		o.wake = t
	}
}

// placeOn places a new task of a revision on a node, in the room of old unless that is nil. The caller has vacated old.
func (sp *servicePlanner) placeOn(g *schedule.Group, number uint64, node id.ID, old *schedule.Predecessor, o *outcome) placement {
	networks := sp.templateNetworks(number)
	if n, shortage := sp.startable(number, 1, o); n == 0 {
		return placement{reason: shortage}
	}
	var p placement
	sp.inPlaceOf(g, old, func() id.ID {
		out := sp.scheduler().PlaceOn(g, node)
		if o.addRefusal(out); len(out.Nodes) == 0 {
			p.reason = out.Reason
		} else {
			p.node, p.attachments = node, sp.attach(networks)
		}
		return p.node
	})
	return p
}

// updatePending adds a slot plan for a task that had no node. It contains the new node, or the
// reason why the task has none. If the reason is unchanged, it adds nothing.
func (sp *servicePlanner) updatePending(t *store.Task, p placement) {
	if p.node.IsZero() && t.Reason == p.reason {
		return
	}
	sp.pages.add(&logv1.SlotPlan{Updates: []*logv1.TaskUpdate{{
		Task: t.ID.Bytes(), Version: t.DecidedIndex, Node: sp.nodeRef(p.node), Attachments: p.attachments,
		Volumes: p.volumes, ClusterVolumes: p.clusterVolumes, Reason: &p.reason}}})
}

// nodeRef refers to a node in the next slot plan. The plan expects the version of the
// operator's settings, which status changes of the node do not affect. If the node is
// lost at the same time, the next round replaces the task.
func (sp *servicePlanner) nodeRef(node id.ID) uint32 {
	if node.IsZero() {
		return 0
	}
	return sp.pages.nodeRef(node, sp.nodes[node].version)
}

// addSlotPlan adds one slot plan to the pages. p is the placement of its new task.
func (sp *servicePlanner) addSlotPlan(plan orchestrate.SlotPlan, p placement, o *outcome) {
	out := &logv1.SlotPlan{}
	for _, update := range plan.Updates {
		t := sp.snap.Task(update.Task)
		u := &logv1.TaskUpdate{Task: update.Task.Bytes(), Version: t.DecidedIndex, Desired: update.Desired,
			TakesOver: update.Desired == taskstate.Running, Interrupted: update.Interrupted}
		if update.Reason != "" {
			u.Reason = &update.Reason
		} else if t.Reason != "" && (t.Node.IsZero() || u.GetTakesOver()) {
			u.Reason = new(string) // the task does not wait for a node or for its slot now
		}
		out.Updates = append(out.Updates, u)
	}
	// A global service creates a task only if its node accepts the task.
	if plan.Create != 0 && (!o.global || !p.node.IsZero()) {
		out.Create = &logv1.TaskCreate{Task: id.New().Bytes(), Revision: plan.Create, Slot: plan.Slot, Run: plan.Run,
			Node: sp.nodeRef(p.node), Attachments: p.attachments, Volumes: p.volumes, ClusterVolumes: p.clusterVolumes, Reason: p.reason,
			Role: plan.Role, Memory: sp.memoryWithCopies(plan), Interrupted: plan.Interrupted, MayRunWith: sp.overlappingTasks(plan)}
		if !p.node.IsZero() {
			out.Create.Reason = plan.Reason
		}
	}
	if len(out.GetUpdates()) > 0 || out.GetCreate() != nil {
		sp.pages.add(out)
	}
}

// updateService adds the change of the service record. rollbackCause is "" unless the change rolls back an update.
func (sp *servicePlanner) updateService(svc *modelv1.Service, rollbackCause string) {
	if was, is := sp.service.GetUpdate().GetState(), svc.GetUpdate().GetState(); was != is {
		sp.Log.Info("service update changed state",
			slog.String("service", svc.GetSpec().GetName()), slog.String("state", is.String()),
			slog.String("message", svc.GetUpdate().GetMessage()))
	}
	unit := &logv1.Unit{Expects: []*logv1.Expect{sp.expectService()}, Operations: []*logv1.Operation{{Op: &logv1.Operation_PutService{PutService: svc}}}}
	if rollbackCause != "" {
		unit.Audits = sp.snap.AutomaticRollback(svc, rollbackCause)
	}
	sp.records.addPlanned(sp.id, store.PlannedUnit{Unit: unit})
}

// reap adds the deletion of old tasks, of unused revisions and of a removed service, and
// marks tasks of lost nodes as Orphaned.
// needed are the tasks that the plan needs.
func (sp *servicePlanner) reap(o *outcome, needed []id.ID) {
	plan := reap.Plan(sp.reapInput(o.global, needed))
	witnesses := sp.dataWitnesses(plan.Delete)
	for _, x := range plan.Delete {
		if !sp.changed[x] && !witnesses[x] {
			sp.pages.add(&logv1.SlotPlan{Updates: []*logv1.TaskUpdate{{Task: x.Bytes(), Version: sp.snap.Task(x).DecidedIndex, Delete: true}}})
		}
	}
	for _, x := range plan.Orphan {
		t := sp.snap.Task(x)
		status := proto.CloneOf(t.Status())
		status.State, status.At, status.AgentAt = taskstate.Orphaned, sp.now.UnixNano(), 0
		status.Error = "its node was down for too long"
		if sp.snap.Node(t.Node) == nil {
			status.Error = "its node was removed from the swarm"
		}
		sp.plans.add(sp.id, []*logv1.Expect{expectTask(t)}, []*logv1.Operation{{Op: &logv1.Operation_Reports{
			Reports: &logv1.Reports{Node: t.Node.Bytes(), Observations: []*logv1.TaskObservation{{Task: x.Bytes(), Status: status}}}}}})
	}
	for _, number := range plan.Revisions {
		sp.plans.add(sp.id, []*logv1.Expect{sp.expectService()},
			[]*logv1.Operation{remove(store.KindRevision, store.RevisionKey(sp.id, number))})
	}
	if plan.Service { // the store also deletes its claims and revisions
		sp.records.add(sp.id, []*logv1.Expect{sp.expectService()},
			[]*logv1.Operation{remove(store.KindService, sp.id.Bytes())})
	}
	if !plan.Wake.IsZero() {
		o.wakeAt(plan.Wake)
	}
}

// reapInput returns the input for reap.Plan.
func (sp *servicePlanner) reapInput(global bool, needed []id.ID) reap.Input {
	in := reap.Input{
		Nodes: sp.reapNodes, Global: global, Removing: sp.service.GetRemoving(),
		Kept:    sp.reachableRevisions(),
		History: sp.snap.Cluster().GetSpec().GetTaskHistory(),
		Now:     sp.now,
	}
	for _, run := range sp.service.GetJob().GetRuns() {
		in.Runs = append(in.Runs, run.GetNumber())
		if run.GetEndedAt() == 0 {
			in.Kept = append(in.Kept, run.GetRevision())
		}
	}
	if last := servicemode.LastCompleted(sp.service).GetRevision(); len(SnapshotVolumes(sp.snap, sp.service, last, 1)) > 0 {
		in.Kept = append(in.Kept, last) // it shows which volumes the newest backup has
	}
	for r := range sp.snap.Revisions(sp.id) {
		in.Revisions = append(in.Revisions, r.GetNumber())
	}
	in.Tasks = slices.Grow(sp.buffers.reaped[:0], len(sp.tasks))
	sp.buffers.reaped = in.Tasks
	keep := make(map[id.ID]bool, len(needed))
	for _, x := range needed {
		keep[x] = true
	}
	for _, t := range sp.tasks {
		if t.Role == modelv1.TaskRole_TASK_ROLE_UNSPECIFIED {
			in.MaxAttempts = sp.service.GetSpec().GetRestart().GetMaxAttempts()
		}
		if r := t.FallbackRevision(); r != 0 && !slices.Contains(in.Kept, r) {
			in.Kept = append(in.Kept, r)
		}
		in.Tasks = append(in.Tasks, reap.Task{
			ID: t.ID, Node: t.Node, Revision: t.Revision, Slot: t.Slot, Run: t.Run, CreatedIndex: t.CreatedIndex,
			Desired: t.Desired, Observed: t.Observed, KeepsData: sp.mayHaveData(t) || hasSoleAttachment(sp.snap, t),
			HasAddress: len(t.Attachments) > 0, Needed: keep[t.ID],
			MayRun: sp.snap.MayRun(t), CountsUntil: countsUntil(t), Ran: t.RanAt != 0,
		})
	}
	return in
}
