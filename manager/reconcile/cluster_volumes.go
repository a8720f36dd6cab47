package reconcile

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A placeFunc returns a placement for each request. All have the revision with the given number.
type placeFunc func(number uint64, requests []placementRequest, o *outcome) []placement

func (sp *servicePlanner) hasClusterVolumes(number uint64) bool {
	return slices.ContainsFunc(sp.template(number).GetContainer().GetMounts(), volumespec.IsCluster)
}

// clusterVolumeNames returns the names of the cluster volumes of a slot. storageOf reports a name that cannot be read.
func (sp *servicePlanner) clusterVolumeNames(number, slot uint64) []string {
	names, _ := placeholder.ClusterVolumes(sp.template(number), sp.service, slot)
	return names
}

// singleVolumes returns the cluster volumes of a slot that only one node at a time can have.
func (sp *servicePlanner) singleVolumes(number, slot uint64) (volumes []id.ID) {
	for _, name := range sp.clusterVolumeNames(number, slot) {
		if v := sp.snap.ClusterVolumeByName(name); isSingle(v) {
			volumes = append(volumes, id.Of(v.GetId()))
		}
	}
	return volumes
}

func isSingle(v *modelv1.ClusterVolume) bool { return v != nil && volumespec.IsSingle(v) }

// storageDependsOnSlot reports whether the cluster volumes of a revision can allow other nodes for each slot.
func (sp *servicePlanner) storageDependsOnSlot(number uint64) bool {
	ofSlot := func(m *modelv1.Mount) bool { return volumespec.IsCluster(m) && belongsToSlot(m) }
	return slices.ContainsFunc(sp.template(number).GetContainer().GetMounts(), ofSlot) || len(sp.singleVolumes(number, 1)) > 0
}

// groupInSlot returns the requirements of a revision together with those of the cluster volumes of a slot.
func (sp *servicePlanner) groupInSlot(number, slot uint64) *schedule.Group {
	g := sp.group(revision{sp.id, number})
	if sp.hasClusterVolumes(number) {
		g = new(*g)
		g.Storage = sp.storageOf(number, slot)
	}
	return g
}

func (sp *servicePlanner) storageOf(number, slot uint64) schedule.Storage {
	names, err := placeholder.ClusterVolumes(sp.template(number), sp.service, slot)
	if err != nil { // control accepts only valid names, so a newer version wrote this one
		return schedule.Storage{Obstacle: err.Error()}
	}
	s := schedule.Storage{Nodes: sp.storage().nodes}
	for _, name := range names {
		v := sp.snap.ClusterVolumeByName(name)
		if why := sp.whyUnavailable(v); why != "" {
			return schedule.Storage{Obstacle: "volume " + name + " " + why}
		}
		needed := schedule.ClusterVolume{ID: id.Of(v.GetId()), Name: name, Driver: v.GetSpec().GetDriver(), Topology: v.GetInfo().GetTopology()}
		if first := sp.firstUser(needed.ID, slot); first != nil {
			needed.Node, needed.User = first.Node, sp.snap.Service(first.Service).GetSpec().GetName()
		}
		if a := soleAttachment(v); a.GetState() == volumespec.Attached {
			needed.AttachedTo = id.Of(a.GetNode())
		}
		s.Volumes = append(s.Volumes, needed)
	}
	return s
}

// soleAttachment returns the attachment of a single volume, or nil.
func soleAttachment(v *modelv1.ClusterVolume) *modelv1.VolumeAttachment {
	if !isSingle(v) || len(v.GetAttachments()) == 0 {
		return nil
	}
	return v.GetAttachments()[0]
}

// whyUnavailable returns why no task with v gets a node, for example "is being removed", or "". v may be nil.
func (sp *servicePlanner) whyUnavailable(v *modelv1.ClusterVolume) string {
	switch {
	case v == nil:
		return "does not exist"
	case v.GetRemoving():
		return "is being removed"
	case v.GetInfo() == nil:
		return "has not been created by its driver yet"
	case v.GetUnverified():
		return "is unverified since the swarm was restored"
	}
	a := soleAttachment(v)
	f := sp.nodes[id.Of(a.GetNode())]
	if f == nil || f.ready() || sp.endsWithoutNode(v, a) {
		return ""
	}
	return fmt.Sprintf("is attached to %s, which %s", f.plan.Name, new(schedule.Group).Refusal(&f.place))
}

func (f *nodeFacts) ready() bool {
	return f != nil && f.place.State == modelv1.NodeState_NODE_STATE_READY
}

// endsWithoutNode reports whether the leader can end an attachment without a report of its node. The next task then gets its
// node at once, and pulls its image during the detach.
func (r *round) endsWithoutNode(v *modelv1.ClusterVolume, a *modelv1.VolumeAttachment) bool {
	node := id.Of(a.GetNode())
	leaseEnded := node == r.lost || r.snap.Node(node).GetLeaseEnded() >= a.GetUsed()
	return a.GetUsed() == 0 || a.GetHostOff() || v.GetSpec().GetFailover() && leaseEnded
}

// withClusterVolumes returns place for a revision with cluster volumes.
func (sp *servicePlanner) withClusterVolumes(place placeFunc) placeFunc {
	return func(number uint64, requests []placementRequest, o *outcome) (places []placement) {
		o.followsStorage = true
		together := len(requests)
		if sp.storageDependsOnSlot(number) {
			together = 1
		}
		for equal := range slices.Chunk(requests, together) {
			places = append(places, sp.placeWithStorage(place, number, equal, o)...)
		}
		return places
	}
}

// placeWithStorage places tasks that have the same cluster volumes. During the call of place, the group of the revision
// contains their requirements, so that the rules for pinned and local volumes consider them too.
func (sp *servicePlanner) placeWithStorage(place placeFunc, number uint64, requests []placementRequest, o *outcome) []placement {
	rev, slot := revision{sp.id, number}, requests[0].slot
	plain, g, single := sp.group(rev), sp.groupInSlot(number, slot), sp.singleVolumes(number, slot)
	if !requests[0].held {
		g.Storage.Obstacle = cmp.Or(g.Storage.Obstacle, sp.awaitedStop(single))
	}
	if g.Storage.Obstacle != "" {
		o.unplaced = true
		return slices.Repeat([]placement{{reason: g.Storage.Obstacle}}, len(requests))
	}
	sp.addPreferences(g, single, slot)
	sp.groups[rev] = g
	places := place(number, requests, o)
	sp.groups[rev] = plain
	for i, r := range requests {
		sp.takeClusterVolumes(&places[i], g, r.slot)
	}
	return places
}

// takeClusterVolumes gives the cluster volumes of g to a task that has got a node, and records that for the rest of the round.
func (sp *servicePlanner) takeClusterVolumes(p *placement, g *schedule.Group, slot uint64) {
	if p.node.IsZero() {
		return
	}
	for _, v := range g.Storage.Volumes {
		p.clusterVolumes = append(p.clusterVolumes, v.ID.Bytes())
		s := sp.storage()
		s.node(p.node).Volumes[v.ID] = v.Driver
		if isSingle(sp.snap.ClusterVolume(v.ID)) {
			s.users[v.ID] = append(s.users[v.ID], &store.Task{Service: sp.id, Slot: slot, Node: p.node})
		}
	}
}

// awaitedStop returns the reason if a task that is to stop may still write to one of the single volumes, or "". The
// attachment does not separate two tasks on one node, such as those of a service that was removed and created again.
func (r *round) awaitedStop(volumes []id.ID) string {
	for _, x := range volumes {
		if t := r.storage().stopping[x]; t != nil {
			return stillInUse(r.snap.ClusterVolume(x).GetSpec().GetName(), t)
		}
	}
	return ""
}

// hasSoleAttachment reports whether a single volume of t is attached to its node. The record of t then stays until t
// has ended, for awaitedStop.
func hasSoleAttachment(snap *store.Snapshot, t *store.Task) bool {
	return slices.ContainsFunc(t.ClusterVolumes, func(x id.ID) bool { return id.Of(soleAttachment(snap.ClusterVolume(x)).GetNode()) == t.Node })
}
