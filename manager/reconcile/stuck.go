package reconcile

import (
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// faulty reports whether the node may be unable to start or stop a task. A node with little disk space still tries, and reports.
func (f *nodeFacts) faulty() bool { return f != nil && (f.sick != nil || f.startsNothing()) }

func (f *nodeFacts) startsNothing() bool {
	return f.place.Condition != 0 && f.place.Condition != modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE
}

// addSickness sets the fields of planned that tell whether the node of t can observe, start and stop it.
func (r *round) addSickness(planned *orchestrate.Task, t *store.Task) {
	f := r.nodes[t.Node]
	if !f.faulty() || t.Terminal() {
		return
	}
	u := sickness.OfTask(f.sick, t.ID)
	endedWithHost := u.GetProgramEnded() && t.ObservedAt < f.rebooted && u.GetCause() != sickness.Container // else the runtime will report
	// Conditions also come from older agents, and below feature level 5.
	unstarted, unstopped := t.Observed < taskstate.Starting, f.sick != nil && t.Desired > taskstate.Running
	planned.Stuck = u.GetStuck() || endedWithHost || f.startsNothing() && (unstarted || unstopped)
	planned.Unresponsive, planned.ProgramEnded = u != nil || planned.Stuck, u.GetProgramEnded()
	confirmsStops := f.place.FeatureLevel >= featurelevel.Fifth // also without its runtime
	planned.WritesData = WritesData(r.snap, t) && (confirmsStops || !unstarted)
}

// WritesData reports whether t is exclusive, or has a writable named volume or bind mount.
func WritesData(snap *store.Snapshot, t *store.Task) bool {
	writes := func(m *modelv1.Mount) bool {
		return !m.GetReadOnly() && (volumespec.IsNamedVolume(m) || m.GetType() == modelv1.MountType_MOUNT_TYPE_BIND)
	}
	return snap.Service(t.Service).GetSpec().GetExclusive() ||
		slices.ContainsFunc(snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetMounts(), writes)
}

// replaceable returns the result for orchestrate.Situation.Replaceable.
func (sp *servicePlanner) replaceable(t *store.Task, o *outcome) bool {
	key := sp.refusalKey(t.Revision, t.Slot)
	found, known := sp.replaceables[key]
	if !known {
		g, candidates := sp.requirements(t.Revision, t.Slot)
		found = !sp.mostNodesAreSick() && slices.ContainsFunc(candidates, func(node id.ID) bool {
			cause, _ := sp.scheduler().Cause(g, node)
			return cause == schedule.None && !sp.nodes[node].faulty()
		})
		sp.replaceables[key] = found
	}
	if !found {
		o.unplaced, o.lacksResources = true, true
	}
	return found
}

// mostNodesAreSick reports whether more than half of the nodes that are not down are sick. The cause is then probably a shared
// one, and the few others could not carry all tasks.
func (r *round) mostNodesAreSick() bool {
	sick, present := 0, 0
	for _, f := range r.nodes {
		if f.sick != nil {
			sick++
		}
		if !f.reap.Down && !f.pending {
			present++
		}
	}
	return 2*sick > present
}
