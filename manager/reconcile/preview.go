package reconcile

import (
	"cmp"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Preview answers what the loop would decide about a snapshot. It uses the functions of the loop and
// changes nothing. It must not be used concurrently.
type Preview struct {
	round *round
	// refusals contains the results of Refusals.
	refusals map[refusalKey]refusalList
	// pastDeadlines is the result of nodesWithoutDeadlines.
	pastDeadlines map[id.ID]orchestrate.Node
	// blocked contains the results of Blocked, by service and task.
	blocked map[id.ID]map[id.ID]string
}

// A refusalList contains the nodes that get no task. all is true if there is no other node for it.
type refusalList struct {
	nodes []Refusal
	all   bool
}

// A refusalKey identifies tasks with the same requirements. Slot is 0 if they do not depend on it.
type refusalKey struct {
	revision
	slot uint64
	// allowsUnreachable is true if the tasks may go to an unreachable node.
	allowsUnreachable bool
}

// NewPreview returns the preview of a snapshot.
func NewPreview(snap *store.Snapshot) *Preview {
	snap = snap.Whole() // the tasks of all teams take room on the nodes
	w := &watcher{now: snap.Now(), dirty: make(map[id.ID]struct{}), lastAddresses: make(map[id.ID]netip.Addr)}
	w.reset(snap)
	return &Preview{round: newRound(Config{Log: slog.New(slog.DiscardHandler)}, snap, w), refusals: make(map[refusalKey]refusalList),
		blocked: make(map[id.ID]map[id.ID]string)}
}

// A Refusal is the reason why a node gets no task.
type Refusal struct {
	Node id.ID
	// Name is the name of the node.
	Name string
	// Cause is the reason that an operator must correct first.
	Cause schedule.Cause
	// MissingLabels are the labels, as "KEY=VALUE", that would correct a violated constraint.
	MissingLabels []string
	// Reason describes the node, for example "has a full disk".
	Reason string
	// LacksResources is true if the end of another task could change that.
	LacksResources bool
}

// Refusals returns the nodes that get no task of a revision in the slot, by node id. Slot is 0 for a
// global service. If the task has data on a node, it leaves out the others. all is true if there is no other
// node for the task. Otherwise the task waits for something else.
func (p *Preview) Refusals(service id.ID, number, slot uint64) (refusals []Refusal, all bool) {
	sp := p.round.plannerOf(service)
	key := sp.refusalKey(number, slot)
	list, known := p.refusals[key]
	if !known {
		list = sp.refusals(number, slot)
		p.refusals[key] = list
	}
	return list.nodes, list.all
}

func (sp *servicePlanner) refusalKey(number, slot uint64) refusalKey {
	key := refusalKey{revision: revision{sp.id, number}, allowsUnreachable: sp.allowsUnreachable(slot)}
	if sp.hasPinnedVolumes(number, slot) || hasMount(sp.snap, sp.id, number, volumespec.HoldsData) || sp.storageDependsOnSlot(number) {
		key.slot = slot
	}
	return key
}

// requirements returns those of a new task of a revision in the slot, and the nodes that its data allows, by id.
func (sp *servicePlanner) requirements(number, slot uint64) (_ *schedule.Group, candidates []id.ID) {
	g := *sp.groupInSlot(number, slot)
	g.AllowsUnreachable = g.AllowsUnreachable || sp.allowsUnreachable(slot)
	if sp.hasPinnedVolumes(number, slot) {
		if volumes, err := sp.pinnedVolumes(number, slot); err == nil { // the reason of the task has the error
			sp.locateNewPins(volumes) // the reason of the task also says if an operator must choose a copy
			g.Volumes = volumes
		}
	}
	g.Volumes = sp.withSlotData(g.Volumes, number, slot)
	for _, v := range g.Volumes {
		if sp.nodes[v.Node] != nil {
			return &g, []id.ID{v.Node}
		}
	}
	return &g, sortedIDs(sp.nodes)
}

func (sp *servicePlanner) refusals(number, slot uint64) refusalList {
	g, candidates := sp.requirements(number, slot)
	list := refusalList{}
	if g.Storage.Obstacle != "" && slot != 0 {
		return list // the task has the reason, and no change of a node helps
	}
	for _, node := range candidates {
		if r := sp.refusalOf(g, node); r.Reason != "" {
			list.nodes = append(list.nodes, r)
		}
	}
	list.all = len(list.nodes) == len(candidates)
	return list
}

// refusalOf returns why node gets no task of the group. Its reason is empty if the node may get one.
func (sp *servicePlanner) refusalOf(g *schedule.Group, node id.ID) Refusal {
	board, r := sp.scheduler(), Refusal{Node: node, Name: sp.nodes[node].plan.Name}
	r.Reason, r.LacksResources = board.Refusal(g, node)
	cause, text := board.Cause(g, node)
	if r.Cause = cause; text != "" && text != r.Reason {
		r.Reason += ", and " + text
	}
	if cause == schedule.ViolatedConstraint {
		r.MissingLabels = board.MissingLabels(g, node)
	}
	return r
}

// NextStep returns when the plan of a service changes without an event, for example because the delay of
// its update is over. It is zero if only an event changes the plan.
func (p *Preview) NextStep(service id.ID) time.Time {
	return orchestrate.Plan(p.round.plannerOf(service).situation(&outcome{})).Wake
}

// Predecessor returns the task before t in its slot, or nil. It skips successors that were given up, because t has not replaced them.
func (p *Preview) Predecessor(t *store.Task) (before *store.Task) {
	for _, o := range slotTasks(p.round.snap, t.Service, slotOf(t)) {
		if o == t {
			return before
		}
		isSuccessor := o.Held() || o.Role == modelv1.TaskRole_TASK_ROLE_OVERLAPPING
		if !isSuccessor || o.HoldsReplica() || failedItself(o) {
			before = o
		}
	}
	return nil
}

// Incumbent returns the task that has the slot of t or was told to stop last, or nil. It can be newer than a successor.
func (p *Preview) Incumbent(t *store.Task) *store.Task { return p.round.readSlot(t).Incumbent }

// InCrashLoop reports whether t, which has replaced before, is the latest attempt of a program that ends again and again.
func (p *Preview) InCrashLoop(t, before *store.Task) bool {
	s := p.round.readSlot(t)
	return s.InCrashLoop(t, before, p.round.now.UnixNano())
}

// Failures returns how many tasks in the slot of t have failed recently, and the last of them.
func (p *Preview) Failures(t *store.Task) (count int, last *store.Task) {
	since := p.round.now.Add(-slot.FailureWindow).UnixNano()
	for _, o := range slotTasks(p.round.snap, t.Service, slotOf(t)) {
		if o.ObservedAt > since && failedItself(o) {
			count, last = count+1, o
		}
	}
	return count, last
}

// Restart returns when the slot of a task that has ended by itself gets its next task. again is false if
// the restart policy allows none.
func (p *Preview) Restart(t *store.Task) (at time.Time, again bool) {
	return p.round.restartTime(t)
}

// IsNewest reports whether the slot of t has no later task.
func IsNewest(snap *store.Snapshot, t *store.Task) bool {
	tasks := slotTasks(snap, t.Service, slotOf(t))
	return len(tasks) > 0 && tasks[len(tasks)-1] == t
}

// A Step is what the next round would do in one slot.
type Step struct {
	Service id.ID
	// Slot is 0 in a global service.
	Slot uint64
	// Stopped is the task that gets the desired state Desired, or nil.
	Stopped *store.Task
	Desired modelv1.TaskState
	// Starts is true if the slot gets a task, or its task gets a node. If Node is zero, Reason says why it waits.
	Starts bool
	Node   id.ID
	Reason string
}

// Steps returns the tasks of a service that the next round would start and stop, if it did not wait for successors. The
// tasks that it places take room from those of later calls.
func (p *Preview) Steps(service id.ID) (steps []Step) {
	sp := p.round.plannerOf(service)
	o := outcome{global: servicemode.HasNodeSlots(sp.service.GetSpec())}
	s := sp.situation(&o)
	if p.round.lost.IsZero() {
		s.Holds, s.Nodes = false, p.nodesWithoutDeadlines()
	} else { // a lost slot waits for no successor, and an update or a drain must not stop the others early
		for i, t := range s.Tasks {
			s.Tasks[i].MayRun = t.MayRun && t.Node != p.round.lost
		}
	}
	slots := sp.plan(s).Slots
	if !o.global {
		sp.addSuccessorsOfDrained(slots)
	}
	sp.planTasks(slots, &o)
	for _, page := range sp.pages.pages {
		for _, plan := range page.GetSlots() {
			if step := sp.stepOf(page, plan); step.Starts || step.Stopped != nil {
				steps = append(steps, step)
			}
		}
	}
	slices.SortStableFunc(steps, func(a, b Step) int { return cmp.Compare(a.Slot, b.Slot) })
	return steps
}

// nodesWithoutDeadlines returns the nodes as if each LeaveBy had passed, and no minimum of available tasks kept a task there.
func (p *Preview) nodesWithoutDeadlines() map[id.ID]orchestrate.Node {
	if p.pastDeadlines == nil {
		p.pastDeadlines = make(map[id.ID]orchestrate.Node, len(p.round.planNodes))
		for node, n := range p.round.planNodes {
			n.LeaveBy, n.Forced = 0, true
			p.pastDeadlines[node] = n
		}
	}
	return p.pastDeadlines
}

// addSuccessorsOfDrained adds the tasks that a later round creates, when those on drained nodes have ended. They can be
// placed now, because the room that those leave is of no use to them.
func (sp *servicePlanner) addSuccessorsOfDrained(slots []orchestrate.SlotPlan) {
	for i, plan := range slots {
		for _, u := range plan.Updates {
			t := sp.snap.Task(u.Task)
			if plan.Create == 0 && u.Desired == taskstate.Shutdown && t.HoldsReplica() && !t.Held() && sp.planNodes[t.Node].Availability == modelv1.Availability_AVAILABILITY_DRAIN {
				slots[i].Create, slots[i].Run = t.Revision, t.Run
			}
		}
	}
}

func (sp *servicePlanner) stepOf(page *logv1.ServicePlan, plan *logv1.SlotPlan) Step {
	step := Step{Service: sp.id}
	start := func(slot uint64, node uint32, reason string) {
		if step.Slot, step.Starts, step.Reason = slot, true, reason; node != 0 {
			step.Node = id.ID(page.GetNodes()[node-1].GetNode())
		}
	}
	for _, u := range plan.GetUpdates() {
		switch t := sp.snap.Task(id.ID(u.GetTask())); {
		case u.GetNode() != 0:
			start(t.Slot, u.GetNode(), "")
		case u.GetDesired() > taskstate.Running && t.HoldsReplica() && !t.Held() && !t.Node.IsZero():
			step.Slot, step.Stopped, step.Desired = t.Slot, t, u.GetDesired()
		}
	}
	if m := plan.GetCreate(); m != nil {
		start(m.GetSlot(), m.GetNode(), m.GetReason())
	}
	return step
}
