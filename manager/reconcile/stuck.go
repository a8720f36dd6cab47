package reconcile

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	diskPressure      = modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE
	journalUnwritable = modelv1.NodeConditionType_NODE_CONDITION_TYPE_JOURNAL_UNWRITABLE
)

// faulty reports whether the node may be unable to start or stop a task. A node with little disk space still tries, and reports.
func (f *nodeFacts) faulty() bool { return f != nil && (f.sick != nil || f.startsNothing()) }

func (f *nodeFacts) startsNothing() bool {
	return f.place.Condition != 0 && f.place.Condition != diskPressure
}

// hasStuckContainer reports whether a task is stuck on the node, although its disk and its runtime answer.
func (f *nodeFacts) hasStuckContainer() bool {
	return !f.hasCause(sickness.Disk, sickness.Runtime) && slices.ContainsFunc(f.sick.GetUnresponsiveTasks(), (*modelv1.UnresponsiveTask).GetStuck)
}

// lastSick returns the last time at which a node was sick, or 0 if that does not count any more. An end that is only
// slow does not count.
func (w *watcher) lastSick(f *nodeFacts) int64 {
	if f.hasCause(sickness.Disk, sickness.Runtime, sickness.Shim) || f.hasStuckContainer() {
		return w.now.UnixNano()
	}
	if at, ok := w.stuckAt[f.place.ID]; ok && w.now.Sub(at) < slot.FailureWindow {
		return at.UnixNano()
	}
	return 0
}

// addSickness sets the fields of planned that tell whether the node of t can observe, start and stop it.
func (r *round) addSickness(planned *orchestrate.Task, t *store.Task) {
	f := r.nodes[t.Node]
	if !f.faulty() || t.Terminal() {
		return
	}
	u := sickness.OfTask(f.sick, t.ID)
	endedWithHost := u.GetProgramEnded() && t.ObservedAt < f.rebooted && u.GetCause() != sickness.Container // else the runtime will report
	planned.Stuck = u.GetStuck() || endedWithHost || stuckByCondition(f, t)
	wholeNode := f.hasCause(sickness.Disk, sickness.Runtime) // the condition can come before the tasks
	planned.Unresponsive, planned.ProgramEnded = u != nil || planned.Stuck || wholeNode, u.GetProgramEnded()
	planned.WritesData = WritesData(r.snap, t)
}

// stuckByCondition covers what agents do not report for each task: a journal with errors, and assignments that are not applied.
func stuckByCondition(f *nodeFacts, t *store.Task) bool {
	return f.startsNothing() && !f.hasCause(sickness.Disk, sickness.Runtime) && t.Observed < taskstate.Starting
}

func (f *nodeFacts) hasCause(causes ...modelv1.UnresponsiveTask_Cause) bool {
	return slices.Contains(causes, f.cause)
}

// WritesData reports whether t is exclusive, or has a writable named volume, cluster volume or bind mount. A single cluster
// volume always counts, because no successor can start beside t.
func WritesData(snap *store.Snapshot, t *store.Task) bool {
	writes := func(m *modelv1.Mount) bool {
		lasts := volumespec.IsNamedVolume(m) || volumespec.IsCluster(m) || m.GetType() == modelv1.MountType_MOUNT_TYPE_BIND
		return lasts && !m.GetReadOnly()
	}
	return snap.Service(t.Service).GetSpec().GetExclusive() || hasSoleAttachment(snap, t) ||
		slices.ContainsFunc(snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetMounts(), writes)
}

// replaceable returns the result for orchestrate.Situation.Replaceable. It reserves no room, so a plan gives up only one task
// of a job: that may still work.
func (sp *servicePlanner) replaceable(t *store.Task, o *outcome) bool {
	found := slices.ContainsFunc(sp.refuges(t), func(node id.ID) bool { return node != t.Node })
	if found && t.Run != 0 {
		sp.givenUp = cmp.Or(sp.givenUp, t)
		found = sp.givenUp == t
	}
	if !found {
		o.unplaced, o.lacksResources = true, true
	}
	return found
}

// refuges returns the nodes that can take the next task in the slot of t now.
func (sp *servicePlanner) refuges(t *store.Task) []id.ID {
	key := sp.refusalKey(t.Revision, t.Slot)
	nodes, known := sp.knownRefuges[key]
	if !known && !sp.mostNodesAreSick() {
		g, candidates := sp.requirements(t.Revision, t.Slot)
		g.AllowsUnreachable = false // the task would be no better off
		nodes = slices.DeleteFunc(candidates, func(node id.ID) bool {
			cause, _ := sp.scheduler().Cause(g, node)
			return cause != schedule.None || sp.nodes[node].hasCause(sickness.Disk, sickness.Runtime)
		})
	}
	sp.knownRefuges[key] = nodes
	return nodes
}

// mostNodesAreSick reports whether more than half of the nodes that are not down are sick. The cause is then probably a shared
// one, and the few others could not carry all tasks.
func (r *round) mostNodesAreSick() bool {
	sick, present := 0, 0
	for _, f := range r.nodes {
		if f.place.Unreachable && !f.reap.Down || f.hasCause(sickness.Disk, sickness.Runtime, sickness.Shim) { // one service can block its containers on all nodes
			sick++
		}
		if !f.reap.Down && !f.pending {
			present++
		}
	}
	return 2*sick > present
}
