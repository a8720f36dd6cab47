package store

import (
	"bytes"
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// putClusterVolume writes a cluster volume, and sets the field used of its attachments.
func (s *state) putClusterVolume(v *modelv1.ClusterVolume) *Conflict {
	if !storesClusterVolumes(s.cluster) {
		return conflictf(KindClusterVolume, v.GetId(), "needs feature level 5")
	}
	old := s.clusterVolume(v.GetId())
	if bad := cmp.Or(checkID(KindClusterVolume, v.GetId()), s.checkClusterVolume(old, v), s.checkVolumeAttachments(old, v)); bad != nil {
		return bad
	}
	if v.GetRemoving() && !old.GetRemoving() {
		if bad := s.checkUnused(v); bad != nil {
			return bad
		}
	}
	s.setUsed(old, v)
	s.recordVolumeSecrets(old, v)
	s.setClusterVolume(v)
	return nil
}

func (s *state) setClusterVolume(v *modelv1.ClusterVolume) {
	v.Meta = s.newMeta(s.clusterVolume(v.GetId()).GetMeta())
	put(s, &s.clusterVolumes, v, Change{Kind: KindClusterVolume, Key: v.GetId()})
}

func (s *state) checkClusterVolume(old, v *modelv1.ClusterVolume) *Conflict {
	snap, spec := Snapshot{state: s}, v.GetSpec()
	switch other, pinned := snap.ClusterVolumeByName(spec.GetName()), snap.VolumeByName(spec.GetName()); {
	case spec.GetName() == "":
		return conflictf(KindClusterVolume, v.GetId(), "has no name")
	case other != nil && other != old:
		return conflictf(KindClusterVolume, other.GetId(), "already has the name %s", spec.GetName())
	case pinned != nil:
		return conflictf(KindVolume, pinned.GetId(), "already has the name %s", spec.GetName())
	case old != nil && (other != old || old.GetSpec().GetDriver() != spec.GetDriver()):
		return conflictf(KindClusterVolume, v.GetId(), "has a name and a driver that cannot change")
	case old.GetInfo() != nil && old.GetInfo().GetHandle() != v.GetInfo().GetHandle():
		return conflictf(KindClusterVolume, v.GetId(), "has a handle that cannot change")
	}
	for _, secret := range spec.GetSecrets() {
		if f := s.file(secret.GetSecret()); KindOfFile(f.GetKind()) != KindSecret || f.GetRemoving() {
			return conflictf(KindSecret, secret.GetSecret(), "does not exist, volume %s cannot use it", spec.GetName())
		}
	}
	return nil
}

func (s *state) checkVolumeAttachments(old, v *modelv1.ClusterVolume) *Conflict {
	if volumespec.IsSingle(v) && len(v.GetAttachments()) > 1 {
		return conflictf(KindClusterVolume, v.GetId(), "can be attached to only one node")
	}
	before, nodes := volumeAttachmentsByID(old), map[id.ID]bool{}
	for _, a := range v.GetAttachments() {
		node, was := id.Of(a.GetNode()), before[id.Of(a.GetId())]
		switch {
		case id.Of(a.GetId()).IsZero(), a.GetState() < volumespec.Attaching, a.GetState() > volumespec.Detaching:
			return conflictf(KindClusterVolume, v.GetId(), "has an attachment without a valid id and state")
		case nodes[node]:
			return conflictf(KindClusterVolume, v.GetId(), "is attached to node %s already", node)
		case was == nil && s.node(a.GetNode()) == nil:
			return conflictf(KindNode, a.GetNode(), "does not exist, no volume can be attached to it")
		case was != nil && (a.GetState() < was.GetState() || id.Of(was.GetNode()) != node):
			return conflictf(KindClusterVolume, v.GetId(), "has an attachment that cannot return to an earlier state or change its node")
		}
		nodes[node] = true
	}
	return nil
}

func volumeAttachmentsByID(v *modelv1.ClusterVolume) map[id.ID]*modelv1.VolumeAttachment {
	all := make(map[id.ID]*modelv1.VolumeAttachment, len(v.GetAttachments()))
	for _, a := range v.GetAttachments() {
		all[id.Of(a.GetId())] = a
	}
	return all
}

// checkUnused returns a Conflict if a task needs the volume or can have it. A task that must stop on a lost node does not
// count after the end of its attachment.
func (s *state) checkUnused(v *modelv1.ClusterVolume) *Conflict {
	for t := range (&Snapshot{state: s}).TasksByClusterVolume(id.Of(v.GetId())) {
		if t.HoldsReplica() || !t.Terminal() && volumespec.AttachmentTo(v, t.Node[:]) != nil {
			return conflictf(KindClusterVolume, v.GetId(), "is in use by task %s", t.ID)
		}
	}
	return nil
}

// setUsed raises used to the tasks that a node has when its attachment becomes ATTACHED, and useClusterVolumes to the later
// ones. It never falls, so it outlasts the records of the tasks.
func (s *state) setUsed(old, v *modelv1.ClusterVolume) {
	before := volumeAttachmentsByID(old)
	for _, a := range v.GetAttachments() {
		was := before[id.Of(a.GetId())]
		a.Used = max(a.GetUsed(), was.GetUsed())
		if a.GetState() != volumespec.Attached || was.GetState() == volumespec.Attached {
			continue
		}
		for t := range (&Snapshot{state: s}).TasksByNode(id.Of(a.GetNode())) {
			if slices.Contains(t.ClusterVolumes, id.Of(v.GetId())) {
				a.Used = max(a.GetUsed(), t.CreatedIndex)
			}
		}
		a.Used = cmp.Or(a.GetUsed(), s.index)
	}
}

// useClusterVolumes checks the cluster volumes of a task that gets its node. A volume that is attached there gets a new
// version, so a transaction that ends the attachment without having read the task conflicts.
func (s *state) useClusterVolumes(t *Task) *Conflict {
	for _, x := range t.ClusterVolumes {
		v := s.clusterVolume(x[:])
		switch {
		case v == nil:
			return conflictf(KindClusterVolume, x.Bytes(), "does not exist")
		case v.GetRemoving():
			return conflictf(KindClusterVolume, x.Bytes(), "is being removed")
		case t.Node.IsZero():
			return conflictf(KindTask, t.ID.Bytes(), "has cluster volumes, but no node")
		}
		used := volumespec.AttachmentTo(v, t.Node[:]).GetUsed()
		if written := used >= t.CreatedIndex && v.GetMeta().GetVersion() == s.index; used == 0 || written {
			continue
		}
		v = proto.CloneOf(v)
		volumespec.AttachmentTo(v, t.Node[:]).Used = max(used, t.CreatedIndex)
		s.setClusterVolume(v)
	}
	return nil
}

func (s *state) removeClusterVolume(key []byte) *Conflict {
	v := s.clusterVolume(key)
	if v == nil {
		return nil
	}
	if len(v.GetAttachments()) > 0 {
		return conflictf(KindClusterVolume, key, "is attached to a node")
	}
	if bad := s.checkUnused(v); bad != nil {
		return bad
	}
	drop(s, &s.clusterVolumes, v, Change{Kind: KindClusterVolume, Key: key})
	s.dropClaimsOf(id.Of(key))
	return nil
}

// restoreClusterVolumes begins a new history. The state can be older than the attachments in the storage systems, and than the
// tasks that have used them. The confirmations and removals of operators are as old, so they end.
func (s *state) restoreClusterVolumes() {
	for _, v := range slices.Collect(s.clusterVolumes.all()) {
		v = proto.CloneOf(v)
		v.Unverified, v.SilentHostsOff, v.Removing, v.Fault = volumespec.IsSingle(v), false, false, ""
		for _, a := range v.GetAttachments() {
			a.Used, a.HostOff = s.index, false
			if !v.GetUnverified() && a.GetState() == volumespec.Attached { // it can have ended since, so the leader repeats its call
				a.State = volumespec.Attaching
			}
		}
		s.setClusterVolume(v)
	}
}

// checkNoVolumeAttached returns a Conflict if a node has an attachment. A node that may be compromised is removed at once, and
// its attachments stay.
func (s *state) checkNoVolumeAttached(node id.ID) *Conflict {
	if s.isCondemned(node) {
		return nil
	}
	for v := range (&Snapshot{state: s}).ClusterVolumesByNode(node) {
		return conflictf(KindNode, node.Bytes(), "has cluster volume %s attached", v.GetSpec().GetName())
	}
	return nil
}

// checkNoVolumeSecret returns a Conflict if the file is a secret of a cluster volume.
func (s *state) checkNoVolumeSecret(file []byte) *Conflict {
	for v := range s.clusterVolumes.all() {
		if slices.ContainsFunc(v.GetSpec().GetSecrets(), func(ref *modelv1.VolumeSecret) bool { return bytes.Equal(ref.GetSecret(), file) }) {
			return conflictf(KindSecret, file, "is in use by cluster volume %s", v.GetSpec().GetName())
		}
	}
	return nil
}
