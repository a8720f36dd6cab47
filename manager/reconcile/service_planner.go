package reconcile

import (
	"log/slog"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/featurelevel"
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
	tasks []*store.Task
	// changed contains the tasks that a slot plan of this round changes.
	changed map[id.ID]bool
	pages   planPages
	// named has the nodes that the plan names, by slot.
	named map[uint64]id.ID
	// running contains the tasks that should run, by slot. inSlot creates it on first
	// use.
	running map[slotKey][]*store.Task
	// lastUsers is the result of unpinnedUsers, which creates it on first use.
	lastUsers map[string]*store.Task
	// follower decides for followed, which creates it on first use.
	follower *Follower
	// missesVolume is true if a task waits for a pinned volume that the restored state does not know.
	missesVolume bool
}

// A slotKey identifies a slot of a service: by number, or by node in a global service.
type slotKey struct {
	slot uint64
	node id.ID
}

// overlappingTasks returns the tasks that should run in the slot until the new task of m runs. It
// leaves out the tasks that m itself stops.
func (d *servicePlanner) overlappingTasks(m orchestrate.SlotPlan) (tasks [][]byte) {
	for _, t := range d.inSlot(slotKey{m.Slot, m.Node}) {
		stops := slices.ContainsFunc(m.Updates, func(dec orchestrate.TaskUpdate) bool {
			return dec.Task == t.ID && dec.Desired > taskstate.Running
		})
		if !stops {
			tasks = append(tasks, t.ID.Bytes())
		}
	}
	return tasks
}

// inSlot returns the tasks of a slot that should run.
func (d *servicePlanner) inSlot(key slotKey) []*store.Task {
	if d.running == nil {
		d.running = make(map[slotKey][]*store.Task)
		for _, t := range d.tasks {
			if t.HoldsReplica() {
				key := slotKey{slot: t.Slot}
				if t.Slot == 0 {
					key.node = t.Node
				}
				d.running[key] = append(d.running[key], t)
			}
		}
	}
	return d.running[key]
}

// placeWithPredecessor places a task on the node of the task that it replaces, if the old task
// stays until the new one runs. Both count as one replica there.
func (d *servicePlanner) placeWithPredecessor(s placementRequest, g *schedule.Group) (id.ID, bool) {
	if g.MaxPerNode == 0 {
		return id.ID{}, false // without a limit per node, Place has already tried this node
	}
	for _, t := range d.inSlot(slotKey{slot: s.slot}) {
		if t != s.task && !t.Node.IsZero() && !d.changed[t.ID] && d.scheduler().PlaceWithPredecessor(g, t.Node) {
			return t.Node, true
		}
	}
	return id.ID{}, false
}

// A placementRequest is a task that needs a node: a new one, or an existing one without a node.
type placementRequest struct {
	index int // index of the slot plan that creates the task; -1 for an existing task
	task  *store.Task
	slot  uint64
}

// A placement is the node of a task with its address in each network, or the reason why the
// task has no node.
type placement struct {
	node        id.ID
	attachments []*modelv1.Attachment
	volumes     []*modelv1.Volume // the pinned ones
	reason      string
}

// planTasks chooses nodes for the new tasks of the slot plans and for tasks that still wait for a
// node. It adds the results to the pages.
func (d *servicePlanner) planTasks(moves []orchestrate.SlotPlan, o *outcome) {
	for _, m := range moves {
		for _, dec := range m.Updates {
			d.changed[dec.Task] = true
		}
	}
	places := d.place(moves, o)
	for _, i := range d.byNode(moves, places) {
		d.addSlotPlan(moves[i], places[i], o)
	}
}

// byNode returns the order in which to store the slot plans, grouped by node. Those of one
// node are then in one or two pages, so the node receives nearly all its new tasks at
// once. In slot order, each page would contain some tasks of every node.
func (d *servicePlanner) byNode(moves []orchestrate.SlotPlan, places []placement) []int {
	order, nodes := make([]int, len(moves)), make([]id.ID, len(moves))
	for i, m := range moves {
		order[i], nodes[i] = i, places[i].node
		if nodes[i].IsZero() && len(m.Updates) > 0 {
			nodes[i] = d.snap.Task(m.Updates[0].Task).Node
		}
	}
	slices.SortStableFunc(order, func(a, b int) int { return id.Compare(nodes[a], nodes[b]) })
	return order
}

// place returns for each slot plan the placement of its new task. Within a slot, it places
// waiting tasks before new ones, and adds their plans to the pages itself.
func (d *servicePlanner) place(moves []orchestrate.SlotPlan, o *outcome) []placement {
	places := make([]placement, len(moves))
	if o.global {
		for i, m := range moves {
			if m.Create != 0 {
				places[i] = d.placeOn(m, o)
			}
		}
		return places
	}
	seekers := make(map[uint64][]placementRequest) // by revision
	for _, t := range d.tasks {
		if t.Node.IsZero() && t.Desired <= taskstate.Running && !t.Terminal() && !d.changed[t.ID] {
			seekers[t.Revision] = append(seekers[t.Revision], placementRequest{index: -1, task: t, slot: t.Slot})
		}
	}
	for i, m := range moves {
		if m.Create != 0 {
			seekers[m.Create] = append(seekers[m.Create], placementRequest{index: i, slot: m.Slot})
		}
	}
	for number := range seekers {
		slices.SortFunc(seekers[number], comparePlacementRequests)
	}
	for _, number := range slices.Sorted(maps.Keys(seekers)) {
		place := d.placeRevision
		if d.awaitsLeases() {
			place = placeLater
		} else if slices.ContainsFunc(seekers[number], func(s placementRequest) bool { return d.hasPinnedVolumes(number, s.slot) }) {
			place = d.placePinned
		} else if d.snap.Cluster().GetHistoryIndex() != 0 {
			place = d.placeRestored
		}
		for i, p := range place(number, seekers[number], o) {
			if s := seekers[number][i]; s.index >= 0 {
				places[s.index] = p
			} else {
				d.updatePending(s.task, p)
			}
		}
	}
	return places
}

// placeRevision places tasks of one revision: first those whose named node accepts them, then the others.
func (d *servicePlanner) placeRevision(number uint64, seekers []placementRequest, o *outcome) []placement {
	g, places := d.group(revision{d.id, number}), make([]placement, len(seekers))
	var rest []placementRequest
	var at []int // index in seekers for each of rest
	for i, s := range seekers {
		if node, named := d.named[s.slot]; named && d.accepts(number, node) {
			places[i] = d.placeOn(orchestrate.SlotPlan{Create: number, Node: node}, o)
		} else {
			rest, at = append(rest, s), append(at, i)
		}
	}
	for i, p := range d.placeGroup(g, number, rest, o) {
		places[at[i]] = p
	}
	return places
}

// accepts reports whether a node accepts a new task of a revision now.
func (d *servicePlanner) accepts(number uint64, node id.ID) bool {
	reason, _ := d.scheduler().Refusal(d.group(revision{d.id, number}), node)
	return reason == ""
}

// placeGroup places tasks of one revision with the requirements of g. It places only as many as can
// have an address in each network of the revision.
func (d *servicePlanner) placeGroup(g *schedule.Group, number uint64, seekers []placementRequest, o *outcome) []placement {
	networks := d.templateNetworks(number)
	left, shortage := d.attachable(networks, len(seekers), o)
	out := d.scheduler().Place(g, left)
	places := make([]placement, len(seekers))
	for i, s := range seekers {
		p := &places[i]
		if left == 0 {
			p.reason = shortage
			continue
		}
		if i < len(out.Nodes) {
			p.node = out.Nodes[i]
		} else if node, ok := d.placeWithPredecessor(s, g); ok {
			p.node = node
		} else {
			p.reason = out.Reason
			o.addRefusal(out)
			continue
		}
		p.attachments = d.attach(networks)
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

// refused reports whether a global service starts no new task of a revision on a node, and records
// the reason. For the first task on a node, free resources and addresses count too.
func (d *servicePlanner) refused(number uint64, node id.ID, first bool, o *outcome) bool {
	g, f := d.group(revision{d.id, number}), d.nodes[node]
	reason, lacksResources := "", false
	if first {
		reason, lacksResources = d.scheduler().Refusal(g, node)
	} else if f != nil {
		reason = g.Refusal(&f.place)
	}
	if reason == "" && first {
		_, reason = d.attachable(d.templateNetworks(number), 1, o)
	}
	if reason == "" {
		return false
	}
	o.unplaced, o.lacksResources = true, o.lacksResources || lacksResources
	if o.refusals == nil {
		o.refusals = make(map[id.ID]string)
	}
	o.refusals[node] = reason
	return true
}

// recordRefusal returns svc with the reason of the first node that gets no new task, or svc itself if that is
// unchanged. A replicated service needs none: its tasks without a node have a reason of their own.
func (d *servicePlanner) recordRefusal(svc *modelv1.Service, refusals map[id.ID]string) *modelv1.Service {
	text := ""
	if nodes := sortedIDs(refusals); len(nodes) > 0 {
		text = d.nodes[nodes[0]].plan.Name
		if len(nodes) > 1 {
			text += " and other nodes get no new task: " + refusals[nodes[0]]
		} else {
			text += " gets no new task: " + refusals[nodes[0]]
		}
	}
	if svc.GetRefusal() == text || d.snap.FeatureLevel() < featurelevel.Second {
		return svc
	}
	svc = proto.CloneOf(svc)
	svc.Refusal = text
	return svc
}

// placeOn places the new task of m on its node.
func (d *servicePlanner) placeOn(m orchestrate.SlotPlan, o *outcome) placement {
	networks := d.templateNetworks(m.Create)
	if n, shortage := d.attachable(networks, 1, o); n == 0 {
		return placement{reason: shortage}
	}
	out := d.scheduler().PlaceOn(d.group(revision{d.id, m.Create}), m.Node)
	o.addRefusal(out)
	if len(out.Nodes) == 0 {
		return placement{reason: out.Reason}
	}
	return placement{node: out.Nodes[0], attachments: d.attach(networks)}
}

// updatePending adds a slot plan for a task that had no node. It contains the new node, or the
// reason why the task has none. If the reason is unchanged, it adds nothing.
func (d *servicePlanner) updatePending(t *store.Task, p placement) {
	if p.node.IsZero() && t.Reason == p.reason {
		return
	}
	d.pages.add(&logv1.SlotPlan{Choices: []*logv1.TaskUpdate{{
		Task: t.ID.Bytes(), Version: t.DecidedIndex, Node: d.nodeRef(p.node), Attachments: p.attachments, Volumes: p.volumes, Reason: &p.reason}}})
}

// nodeRef refers to a node in the next slot plan. The plan expects the version of the
// operator's settings, which status changes of the node do not affect. If the node is
// lost at the same time, the next round replaces the task.
func (d *servicePlanner) nodeRef(node id.ID) uint32 {
	if node.IsZero() {
		return 0
	}
	return d.pages.nodeRef(node, d.nodes[node].version)
}

// addSlotPlan adds one slot plan to the pages. p is the placement of its new task.
func (d *servicePlanner) addSlotPlan(m orchestrate.SlotPlan, p placement, o *outcome) {
	out := &logv1.SlotPlan{}
	for _, dec := range m.Updates {
		t := d.snap.Task(dec.Task)
		c := &logv1.TaskUpdate{Task: dec.Task.Bytes(), Version: t.DecidedIndex, Desired: dec.Desired}
		if dec.Reason != "" {
			c.Reason = &dec.Reason
		} else if t.Reason != "" && t.Node.IsZero() {
			c.Reason = new(string) // the task does not wait for a node now
		}
		out.Choices = append(out.Choices, c)
	}
	// A global service creates a task only if its node accepts the task.
	if m.Create != 0 && (!o.global || !p.node.IsZero()) {
		out.Make = &logv1.TaskCreate{Task: id.New().Bytes(), Revision: m.Create, Slot: m.Slot, Run: m.Run,
			Node: d.nodeRef(p.node), Attachments: p.attachments, Volumes: p.volumes, Reason: p.reason}
		if d.snap.FeatureLevel() >= featurelevel.Second {
			out.Make.Beside = d.overlappingTasks(m)
		}
	}
	if len(out.GetChoices()) > 0 || out.GetMake() != nil {
		d.pages.add(out)
	}
}

// updateService adds the change of the service record.
func (d *servicePlanner) updateService(svc *modelv1.Service) {
	if was, is := d.service.GetUpdate().GetState(), svc.GetUpdate().GetState(); was != is {
		d.Log.Info("service update changed state",
			slog.String("service", svc.GetSpec().GetName()), slog.String("state", is.String()),
			slog.String("message", svc.GetUpdate().GetMessage()))
	}
	d.records.add(d.id, []*logv1.Expect{d.expectService()},
		[]*logv1.Operation{{Op: &logv1.Operation_PutService{PutService: svc}}})
}

// reap adds the deletion of old tasks, of unused revisions and of a removed service, and
// marks tasks of lost nodes as Orphaned.
// needed are the tasks that the plan needs.
func (d *servicePlanner) reap(o *outcome, needed []id.ID) {
	plan := reap.Plan(d.reapInput(o.global, needed))
	var located map[id.ID]bool
	if len(plan.Delete) > 0 && !o.global {
		located = d.dataLocators()
	}
	for _, x := range plan.Delete {
		if !d.changed[x] && !located[x] {
			d.pages.add(&logv1.SlotPlan{Choices: []*logv1.TaskUpdate{{Task: x.Bytes(), Version: d.snap.Task(x).DecidedIndex, Forget: true}}})
		}
	}
	for _, x := range plan.Orphan {
		t := d.snap.Task(x)
		status := proto.CloneOf(t.Status())
		status.State, status.At, status.AgentAt = taskstate.Orphaned, d.now.UnixNano(), 0
		status.Error = "its node was down for too long"
		if d.snap.Node(t.Node) == nil {
			status.Error = "its node was removed from the swarm"
		}
		d.plans.add(d.id, []*logv1.Expect{expectTask(t)}, []*logv1.Operation{{Op: &logv1.Operation_Reports{
			Reports: &logv1.Reports{Node: t.Node.Bytes(), Seen: []*logv1.TaskObservation{{Task: x.Bytes(), Status: status}}}}}})
	}
	for _, number := range plan.Revisions {
		d.plans.add(d.id, []*logv1.Expect{d.expectService()},
			[]*logv1.Operation{remove(store.KindRevision, store.RevisionKey(d.id, number))})
	}
	if plan.Service { // the store also deletes its claims and revisions
		d.records.add(d.id, []*logv1.Expect{d.expectService()},
			[]*logv1.Operation{remove(store.KindService, d.id.Bytes())})
	}
	if !plan.Wake.IsZero() {
		o.wakeAt(plan.Wake)
	}
}

// reapInput returns the input for reap.Plan.
func (d *servicePlanner) reapInput(global bool, needed []id.ID) reap.Input {
	s := reap.Input{
		Nodes: d.reapNodes, Global: global, Removing: d.service.GetRemoving(),
		Kept:        []uint64{d.service.GetCurrent(), d.service.GetPrevious(), d.service.GetTarget()},
		History:     d.snap.Cluster().GetSpec().GetTaskHistory(),
		MaxAttempts: d.service.GetSpec().GetRestart().GetMaxAttempts(),
		Now:         d.now,
	}
	for _, run := range d.service.GetJob().GetRuns() {
		s.Runs = append(s.Runs, run.GetNumber())
		if run.GetEndedAt() == 0 {
			s.Kept = append(s.Kept, run.GetRevision())
		}
	}
	for r := range d.snap.Revisions(d.id) {
		s.Revisions = append(s.Revisions, r.GetNumber())
	}
	s.Tasks = make([]reap.Task, 0, len(d.tasks))
	keep := make(map[id.ID]bool, len(needed))
	for _, x := range needed {
		keep[x] = true
	}
	for _, t := range d.tasks {
		s.Tasks = append(s.Tasks, reap.Task{
			ID: t.ID, Node: t.Node, Revision: t.Revision, Slot: t.Slot, Run: t.Run, CreatedIndex: t.CreatedIndex,
			Desired: t.Desired, Observed: t.Observed, KeepsData: d.mayHaveData(t), HasAddress: len(t.Attachments) > 0, Needed: keep[t.ID],
			MayRun: d.snap.MayRun(t), CountsUntil: countsUntil(t),
		})
	}
	return s
}
