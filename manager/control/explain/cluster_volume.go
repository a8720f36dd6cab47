package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/clustervolume"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// clusterVolumeOf returns the cluster volume to which ref refers, or nil. A service or node with the same name comes first.
func clusterVolumeOf(snap *store.Snapshot, ref string) *modelv1.ClusterVolume {
	v, err := clustervolumes.Find(snap, ref)
	if err != nil || ref == lookup.Self || snap.ServiceByName(ref) != nil {
		return nil
	}
	for n := range snap.Nodes() {
		if display.NodeName(n) == ref {
			return nil
		}
	}
	return v
}

// explainClusterVolume returns what a volume waits for or, if there is nothing, where it is and what frees it.
func explainClusterVolume(snap *store.Snapshot, v *modelv1.ClusterVolume) *controlv1.ExplainResponse {
	e := &explainer{snap: snap}
	if e.volumeWaits(v, func(clustervolumes.Obstacle) bool { return true }); len(e.found) == 0 {
		e.volumeHolders(v)
	}
	return &controlv1.ExplainResponse{Object: "volume " + v.GetSpec().GetName(), Findings: e.sorted(), LogTimeAhead: display.LogTimeAhead(snap)}
}

func (e *explainer) volumeHolders(v *modelv1.ClusterVolume) {
	view, name := clustervolumes.NewViewer(e.snap).View(v), v.GetSpec().GetName()
	for _, h := range view.GetHolders() {
		text := fmt.Sprintf("volume %s is attached to %s", name, h.GetNodeName())
		if len(h.GetTasks()) > 0 {
			text += " for " + strings.Join(h.GetTasks(), ", ")
		}
		e.add(rankNoted, text, cmp.Or(view.GetNext(), "ctl volume inspect --pretty "+name))
	}
}

// A volumeWait is an obstacle of a cluster volume, which an answer shows once.
type volumeWait struct {
	clustervolumes.Obstacle
	volume string
	shown  bool
}

func (w *volumeWait) show() reason {
	w.shown = true
	r := reason{rank: rankWaiting, text: "volume " + w.volume + " " + w.Text, command: w.Next, evidence: []string{w.Otherwise}}
	switch {
	case w.Cause <= clustervolume.LostNode:
		r.rank = rankStopped
	case w.IsFault():
		r.rank = rankFailing
	}
	return r
}

// waitsOf reads the obstacles of a volume once for all its tasks.
func (e *explainer) waitsOf(v *modelv1.ClusterVolume) []*volumeWait {
	name := v.GetSpec().GetName()
	waits, known := e.waits[name]
	if known {
		return waits
	}
	for _, o := range clustervolumes.Obstacles(e.snap, v) {
		waits = append(waits, &volumeWait{Obstacle: o, volume: name})
	}
	if e.waits == nil {
		e.waits = make(map[string][]*volumeWait)
	}
	e.waits[name] = waits
	return waits
}

// volumeWaits adds the wanted obstacles of a volume that the answer does not have yet.
func (e *explainer) volumeWaits(v *modelv1.ClusterVolume, wanted func(clustervolumes.Obstacle) bool) {
	for _, w := range e.waitsOf(v) {
		if !w.shown && wanted(w.Obstacle) {
			r := w.show()
			e.add(r.rank, r.text, r.command, r.evidence...)
		}
	}
}

// clusterVolumes returns the existing cluster volumes of a slot.
func (e *explainer) clusterVolumes(service id.ID, revision, slot uint64) (all []*modelv1.ClusterVolume) {
	// The reason of the task has a name that cannot be read.
	names, _ := placeholder.ClusterVolumes(e.snap.Revision(service, revision).GetTemplate(), e.snap.Service(service), slot)
	for _, name := range names {
		if v := e.snap.ClusterVolumeByName(name); v != nil {
			all = append(all, v)
		}
	}
	return all
}

// awaitedStorage returns the worst obstacle that keeps a task from its cluster volumes, or nil.
func (e *explainer) awaitedStorage(t *store.Task) (worst *volumeWait) {
	if !t.HoldsReplica() || t.Observed > taskstate.Ready || t.Held() && !t.Node.IsZero() {
		return nil
	}
	for _, v := range e.clusterVolumes(t.Service, t.Revision, t.Slot) {
		for _, w := range e.waitsOf(v) {
			if e.delays(v, w.Obstacle, t) && (worst == nil || w.Cause < worst.Cause) {
				worst = w
			}
		}
	}
	return worst
}

func (e *explainer) delays(v *modelv1.ClusterVolume, o clustervolumes.Obstacle, t *store.Task) bool {
	switch {
	case v.GetInfo() == nil, v.GetUnverified():
		return true
	case len(o.Nodes) == 0: // a growth
		return false
	case t.Node.IsZero(): // otherwise the scheduler has the reason
		return volumespec.IsSingle(v) && clustervolume.IsLost(e.snap.Node(o.Nodes[0]))
	case o.Nodes[0] == t.Node:
		return o.Cause != clustervolume.InUse
	}
	return volumespec.IsSingle(v)
}

// storageFaults adds the other faults of the cluster volumes of tasks, such as a growth that fails.
func (e *explainer) storageFaults(tasks []*store.Task) {
	for _, t := range tasks {
		for _, v := range e.clusterVolumes(t.Service, t.Revision, t.Slot) {
			e.volumeWaits(v, clustervolumes.Obstacle.IsFault)
		}
	}
}

// serviceStorage adds the faults of the cluster volumes of a service, also without tasks, and those of its node plugins.
func (e *explainer) serviceStorage(svc *modelv1.Service, tasks []*store.Task) {
	e.storageFaults(tasks)
	for _, v := range e.clusterVolumes(id.Of(svc.GetId()), svc.GetTarget(), 1) {
		e.volumeWaits(v, clustervolumes.Obstacle.IsFault)
	}
	for _, t := range tasks {
		e.pluginFault(t)
	}
}

// pluginFault adds the fault of the node plugin that t runs, if it does.
func (e *explainer) pluginFault(t *store.Task) {
	driver := e.snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetCsiNode()
	if driver == "" || !e.serves(t) {
		return
	}
	if fault := volumespec.NodePlugin(e.snap.Node(t.Node).GetDescription(), driver).GetFault(); fault != "" {
		e.add(rankFailing, fmt.Sprintf("%s: its node plugin of driver %s does not work: %s", e.nodeName(t.Node), driver, fault), "ctl service logs --tail 20 "+t.ID.Short())
	}
}

// nodeStorage adds the cluster volumes that wait for a node, and the faults of its node plugins.
func (e *explainer) nodeStorage(n *modelv1.Node) {
	x := id.Of(n.GetId())
	for v := range e.snap.ClusterVolumes() {
		if volumespec.AttachmentTo(v, n.GetId()) != nil || v.GetUnverified() {
			e.volumeWaits(v, func(o clustervolumes.Obstacle) bool { return slices.Contains(o.Nodes, x) })
		}
	}
	for t := range e.snap.TasksByNode(x) {
		e.pluginFault(t)
	}
}

// withTopologyFirst returns the refusals with the cause OtherTopology for each node that does not reach the volumes, because no
// other correction helps there. Once a topology excludes a node, that includes the nodes whose topology is unknown.
func (e *explainer) withTopologyFirst(refusals []reconcile.Refusal, volumes []*modelv1.ClusterVolume) []reconcile.Refusal {
	confined := slices.ContainsFunc(refusals, func(r reconcile.Refusal) bool { return r.Cause == schedule.OtherTopology })
	refusals = slices.Clone(refusals)
	for i, r := range refusals {
		for _, v := range volumes {
			p := volumespec.NodePlugin(e.snap.Node(r.Node).GetDescription(), v.GetSpec().GetDriver())
			if (confined || p.GetNodeId() != "") && !volumespec.InTopology(p, v.GetInfo().GetTopology()) {
				refusals[i].Cause, refusals[i].MissingLabels = schedule.OtherTopology, nil
			}
		}
	}
	return refusals
}

// storageRemedy completes the reason of a task if its cluster volumes exclude the nodes that would otherwise fit.
func (e *explainer) storageRemedy(t *store.Task, refusals []reconcile.Refusal, r *reason) {
	volumes := e.clusterVolumes(t.Service, t.Revision, t.Slot)
	if len(refusals) == 0 || len(volumes) == 0 {
		return
	}
	refusals = e.withTopologyFirst(refusals, volumes)
	r.command = e.remedy(shortServiceName(e.snap, t), refusals)
	switch first := byRemedy(refusals)[0]; first.Cause {
	case schedule.VolumeUnavailable, schedule.OtherTopology:
		r.command = "ctl volume inspect --pretty " + volumes[0].GetSpec().GetName()
	case schedule.ViolatedConstraint: // the other users of a volume do not follow an update
		for _, v := range volumes {
			r.command = cmp.Or(clustervolumes.OtherUserStep(e.snap, v, t.Service), r.command)
		}
	case schedule.VolumeLimit:
		r.command = "ctl volume ls --cluster"
	case schedule.NoDriver:
		i := slices.IndexFunc(volumes, func(v *modelv1.ClusterVolume) bool {
			p := volumespec.NodePlugin(e.snap.Node(first.Node).GetDescription(), v.GetSpec().GetDriver())
			return p.GetNodeId() == "" || p.GetFault() != ""
		})
		r.command = clustervolumes.NodePluginStep(e.snap, volumes[max(0, i)])
	}
}
