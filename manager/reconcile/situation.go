package reconcile

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// plannerOf returns the planner of a service. It has not read the tasks yet.
func (r *round) plannerOf(service id.ID) *servicePlanner {
	return &servicePlanner{round: r, service: r.snap.Service(service), id: service, changed: make(map[id.ID]bool)}
}

// readTasks fills sp.tasks on first use.
func (sp *servicePlanner) readTasks() {
	if sp.tasks == nil {
		sp.tasks = slices.AppendSeq(sp.buffers.stored[:0], sp.snap.TasksByService(sp.id))
		sp.buffers.stored = sp.tasks
	}
}

// plan returns the plan for a situation of the service, and takes over its advice for the placement.
func (sp *servicePlanner) plan(s orchestrate.Situation) orchestrate.Result {
	plan := orchestrate.Plan(s)
	sp.named, sp.deferred = plan.Nodes, plan.Deferred
	for number, nodes := range plan.LastChoices {
		g := sp.group(revision{sp.id, number})
		maps.Copy(nodes, sp.suspects)
		g.LastChoices, g.Starting = nodes, plan.Starting[number]
	}
	return plan
}

// situation returns the input for the plan of the service.
func (sp *servicePlanner) situation(o *outcome) orchestrate.Situation {
	sp.readTasks()
	tasks := slices.Grow(sp.buffers.planned[:0], len(sp.tasks))
	for _, t := range sp.tasks {
		tasks = append(tasks, sp.planTask(t))
		tasks[len(tasks)-1].Displaced = sp.displaced(t, o)
		sp.addKept(&tasks[len(tasks)-1], t, o)
		sp.addSilence(&tasks[len(tasks)-1], t)
		if t.Run != 0 && t.Observed < taskstate.Starting { // its node does not check a pin that has ended
			tasks[len(tasks)-1].Unpinned = sp.awaitedPin(t.Revision, t.Slot) != ""
		}
	}
	sp.buffers.planned = tasks
	target := revision{sp.id, sp.service.GetTarget()}
	s := orchestrate.Situation{
		Service: sp.service, Tasks: tasks, Nodes: sp.planNodes, Now: sp.now, Clock: sp.clock, KeptRuns: int(sp.snap.Cluster().GetSpec().GetTaskHistory()),
		Holds: true, AwaitsLeases: sp.awaitsLeases(), RestoredIndex: sp.snap.Cluster().GetHistoryIndex(),
		Replaceable:        func(task id.ID) bool { return sp.replaceable(sp.snap.Task(task), o) },
		SlotsHaveData:      SlotsHaveData(sp.template(target.number)),
		TrustsProof:        !servicespec.MonitorsEachStep(sp.snap.FeatureLevel(), sp.service.GetSpec(), sp.template(target.number)),
		BacksUp:            len(SnapshotVolumes(sp.snap, sp.service, servicemode.LastRun(sp.service).GetRevision(), 1)) > 0,
		ViolatedConstraint: func(number uint64, node id.ID) string { return sp.evictingConstraint(revision{sp.id, number}, node) },
		ExcludesAnew:       sp.excludesAnew,
		Refusal:            func(number uint64, node id.ID, ownRoom bool) string { return sp.refusal(number, node, ownRoom, o) },
		WritesSameVolume:   sp.writesSameVolume,
		MayOverlap:         sp.mayOverlap,
		PinsAnew:           sp.pinsAnew,
		Accepts:            sp.acceptsMove,
		Leaving:            sp.leaving,
		MeantToServe:       containerspec.IsMeantToServe(sp.service.GetSpec(), sp.template(target.number)),
		WatchesListeners:   watchesListeners(sp.service.GetSpec(), sp.template(target.number)),
		OfTeam:             sp.snap.TeamOfService(sp.id) != nil,
		Zones:              func(node id.ID) []string { return sp.group(target).Zones(&sp.nodes[node].place) },
		Prospect: func(task id.ID, number uint64) orchestrate.Prospect {
			prospect := sp.prospect(sp.snap.Task(task), number)
			if prospect != orchestrate.HasNode {
				o.unplaced, o.lacksResources = true, true
			}
			return prospect
		},
	}
	if sp.Heartbeats != nil {
		s.Heard = func(node, stopOf id.ID) bool { return sp.heard(node, stopOf, o) }
	}
	sp.keepNodePlugins(&s, o)
	return s
}

func (sp *servicePlanner) template(number uint64) *modelv1.TaskTemplate {
	return sp.snap.Revision(sp.id, number).GetTemplate()
}

// SlotsHaveData reports whether each slot has a volume of its own. A scale down then keeps the lowest slots.
func SlotsHaveData(t *modelv1.TaskTemplate) bool {
	return slices.ContainsFunc(t.GetContainer().GetMounts(), belongsToSlot)
}

func belongsToSlot(m *modelv1.Mount) bool { return strings.Contains(m.GetSource(), ".Task.Slot") }

func watchesListeners(spec *modelv1.ServiceSpec, t *modelv1.TaskTemplate) bool {
	return !containerspec.HasProbe(t) && len(containerspec.WatchedPorts(spec.GetPorts(), t)) > 0
}

// excludesAnew reports whether the target revision adds a constraint to the given one that keeps its tasks from the node.
func (sp *servicePlanner) excludesAnew(number uint64, node id.ID) bool {
	f := sp.nodes[node]
	return f != nil && sp.group(revision{sp.id, sp.service.GetTarget()}).ExcludesAnew(sp.group(revision{sp.id, number}), &f.place)
}

// pinsAnew reports whether the target revision pins a volume that the given one does not.
func (sp *servicePlanner) pinsAnew(number uint64) bool {
	return volumespec.NewPin(sp.template(number), sp.template(sp.service.GetTarget())) != nil
}

// planTask returns the fields of t that planning needs.
func (r *round) planTask(t *store.Task) orchestrate.Task {
	planned := t.InSlot()
	if t.Observed == taskstate.Failed && !t.HostLost && r.nodes[t.Node] != nil {
		planned.HostLost = t.LostToReboot(r.nodes[t.Node].rebooted) // the tasks of earlier versions lack the field
	}
	planned.MayRun = r.snap.MayRun(t)
	if r.hasFaultyNodes {
		r.addSickness(&planned, t)
		planned.Stranded = r.isStranded(t)
	}
	if f := r.nodes[t.Node]; f != nil && t.EndedByReboot(f.rebooted) { // the node is Ready before it reports its tasks
		planned.ProgramEnded = true
	}
	return planned
}

// readSlot reads the slot of t, a task of the snapshot.
func (r *round) readSlot(t *store.Task) slot.View[store.Task] {
	return slot.ViewOf(r.snap.Service(t.Service).GetSpec().GetRestart(), slotTasks(r.snap, t.Service, slotOf(t)), r.planTask)
}

// restartTime returns when the slot of a task that has ended by itself gets its next one. again is false if the
// restart policy allows none.
func (r *round) restartTime(t *store.Task) (at time.Time, again bool) {
	s := r.readSlot(t)
	nanos, again := s.RestartTime(t)
	return time.Unix(0, nanos), again
}

// A slotKey identifies a slot of a service: by number, or by node in a global service.
type slotKey struct {
	slot uint64
	node id.ID
}

func slotOf(t *store.Task) slotKey {
	if t.Slot == 0 {
		return slotKey{node: t.Node}
	}
	return slotKey{slot: t.Slot}
}

// slotTasks returns the tasks of a slot, ended ones too, oldest first.
func slotTasks(snap *store.Snapshot, service id.ID, key slotKey) (tasks []*store.Task) {
	if key.slot != 0 {
		return slices.Collect(snap.TasksBySlot(service, key.slot))
	}
	for o := range snap.TasksByNode(key.node) { // a global service can have many more tasks than a node
		if o.Service == service {
			tasks = append(tasks, o)
		}
	}
	slices.SortFunc(tasks, func(a, b *store.Task) int {
		return cmp.Or(cmp.Compare(a.CreatedIndex, b.CreatedIndex), id.Compare(a.ID, b.ID))
	})
	return tasks
}
