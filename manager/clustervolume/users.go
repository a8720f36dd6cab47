package clustervolume

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A volume is a record with its tasks in one snapshot.
type volume struct {
	*modelv1.ClusterVolume
	snap   *store.Snapshot
	byNode map[id.ID][]*store.Task
	// wanted has the nodes that need an attachment, first the node of the oldest task.
	wanted []id.ID
}

func read(snap *store.Snapshot, record *modelv1.ClusterVolume) *volume {
	return withTasks(snap, record, slices.Collect(snap.TasksByClusterVolume(id.Of(record.GetId()))))
}

func withTasks(snap *store.Snapshot, record *modelv1.ClusterVolume, tasks []*store.Task) *volume {
	v := &volume{ClusterVolume: record, snap: snap, byNode: map[id.ID][]*store.Task{}}
	slices.SortStableFunc(tasks, func(a, b *store.Task) int { return cmp.Compare(a.CreatedIndex, b.CreatedIndex) })
	for _, t := range tasks {
		first := needsAttachment(t) && !slices.ContainsFunc(v.byNode[t.Node], needsAttachment)
		if first && !IsLost(snap.Node(t.Node)) {
			v.wanted = append(v.wanted, t.Node)
		}
		v.byNode[t.Node] = append(v.byNode[t.Node], t)
	}
	return v
}

func needsAttachment(t *store.Task) bool { return t.HoldsReplica() && !t.Held() }

func (v *volume) node(a *modelv1.VolumeAttachment) *modelv1.Node {
	return v.snap.Node(id.Of(a.GetNode()))
}

func (v *volume) plugin(n *modelv1.Node) *modelv1.CSINode {
	return volumespec.NodePlugin(n.GetDescription(), v.GetSpec().GetDriver())
}

// Keepers returns the tasks for which an attachment stays, oldest first: those that are meant to run or are held, those that
// stop on a node that is not lost, and ended ones that wait for their restart. A DETACHING attachment has none.
func Keepers(snap *store.Snapshot, v *modelv1.ClusterVolume, a *modelv1.VolumeAttachment) []*store.Task {
	return read(snap, v).keepers(a)
}

func (v *volume) keepers(a *modelv1.VolumeAttachment) (tasks []*store.Task) {
	if a.GetState() == volumespec.Detaching || a.GetHostOff() {
		return nil
	}
	for _, t := range v.byNode[id.Of(a.GetNode())] {
		if v.keeps(t) {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

func (v *volume) keeps(t *store.Task) bool {
	switch n := v.snap.Node(t.Node); {
	case t.HoldsReplica():
		return true
	case IsLost(n), t.Held():
		return false
	case !t.Terminal():
		return true
	case v.GetRemoving(), v.isWantedElsewhere(t.Node):
		return false
	default:
		return takesTasks(n) && awaitsRestart(v.snap, t)
	}
}

// isWantedElsewhere reports whether an attachment to the node keeps the volume from a task on another one.
func (v *volume) isWantedElsewhere(node id.ID) bool {
	return volumespec.IsSingle(v.ClusterVolume) && slices.ContainsFunc(v.wanted, func(other id.ID) bool { return other != node })
}

// takesTasks is false during a shutdown, so that the node can confirm the end of its attachments before it is off. On a paused node
// or one with a condition, the task of a global service can wait for its restart for ever.
func takesTasks(n *modelv1.Node) bool {
	a := n.GetSpec().GetAvailability()
	active := a != modelv1.Availability_AVAILABILITY_DRAIN && a != modelv1.Availability_AVAILABILITY_PAUSE
	return active && nodefault.Restricting(n, nodefault.OnlyTasksWithData) == nil && !nodefault.Has(n, nodefault.ShuttingDown)
}

// awaitsRestart reports whether t, which has ended, gets a next task. It is false for a job, whose run can end instead.
func awaitsRestart(snap *store.Snapshot, t *store.Task) bool {
	svc, own := snap.Service(t.Service), t.InSlot()
	if !own.Wanted() || t.Run != 0 || svc.GetRemoving() {
		return false
	}
	all := snap.TasksBySlot(t.Service, t.Slot)
	if t.Slot == 0 {
		all = snap.TasksByNode(t.Node)
	}
	tasks := slices.SortedStableFunc(all, func(a, b *store.Task) int { return cmp.Compare(a.CreatedIndex, b.CreatedIndex) })
	tasks = slices.DeleteFunc(tasks, func(other *store.Task) bool { return other.Service != t.Service })
	view := slot.ViewOf(svc.GetSpec().GetRestart(), tasks, (*store.Task).InSlot)
	return view.Incumbent == t && !view.IsFinal(t)
}

// failsOver reports whether the end of the node's lease frees the attachment. A removed node has no lease, and no lease ends a
// writer from the time before the volume got failover.
func (v *volume) failsOver(a *modelv1.VolumeAttachment) bool {
	return v.GetSpec().GetFailover() && v.node(a) != nil && !slices.ContainsFunc(v.byNode[id.Of(a.GetNode())], v.writesWithoutLease)
}

func (v *volume) writesWithoutLease(t *store.Task) bool {
	svc := v.snap.Service(t.Service)
	if t.Terminal() || t.Held() || svc.GetSpec().GetExclusive() {
		return false
	}
	return slices.ContainsFunc(containerOf(v.snap, t.Service, t.Revision).GetMounts(), func(m *modelv1.Mount) bool {
		name, _ := placeholder.VolumeName(m, svc, t.Slot) // a task with an invalid name gets no node
		return volumespec.IsCluster(m) && !m.GetReadOnly() && name == v.GetSpec().GetName()
	})
}

// hasShutDown reports whether a node has ended the tasks of an attachment and its mount, and has then completed the shutdown of its
// host. That can be faster than the state DETACHING reaches the node.
func (v *volume) hasShutDown(a *modelv1.VolumeAttachment) bool {
	n, report := v.node(a), v.reportOf(a)
	off := IsLost(n) && n.GetStatus().GetFarewell() == modelv1.Farewell_FAREWELL_HOST_DOWN
	unmounted := report != nil && !report.GetMounted()
	return off && unmounted && !slices.ContainsFunc(v.byNode[id.Of(a.GetNode())], func(t *store.Task) bool { return !t.Terminal() && !t.Held() })
}
