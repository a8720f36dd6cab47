package store

import (
	"bytes"
	"cmp"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func volumeOrders() []order[*modelv1.Volume] {
	return []order[*modelv1.Volume]{
		{less: func(a, b *modelv1.Volume) bool { return bytes.Compare(a.GetId(), b.GetId()) < 0 }},
		{less: func(a, b *modelv1.Volume) bool {
			return cmp.Or(cmp.Compare(a.GetName(), b.GetName()), bytes.Compare(a.GetId(), b.GetId())) < 0
		}},
		{less: func(a, b *modelv1.Volume) bool {
			return cmp.Or(bytes.Compare(a.GetNode(), b.GetNode()), bytes.Compare(a.GetId(), b.GetId())) < 0
		}},
	}
}

// Volume returns the pinned volume with the id.
func (s *Snapshot) Volume(x id.ID) *modelv1.Volume { return s.state.volume(x[:]) }

// Volumes walks all pinned volumes by id.
func (s *Snapshot) Volumes() iter.Seq[*modelv1.Volume] { return s.state.volumes.all() }

// VolumeByName returns the pinned volume with the name.
func (s *Snapshot) VolumeByName(name string) *modelv1.Volume {
	for v := range s.state.volumes.run(volumeByName, &modelv1.Volume{Name: name}, func(v *modelv1.Volume) bool { return v.GetName() == name }) {
		return v
	}
	return nil
}

// VolumesByNode walks the pinned volumes whose data is on a node, by id.
func (s *Snapshot) VolumesByNode(node id.ID) iter.Seq[*modelv1.Volume] {
	return s.state.volumes.run(volumeByNode, &modelv1.Volume{Node: node[:]}, func(v *modelv1.Volume) bool { return bytes.Equal(v.GetNode(), node[:]) })
}

func (s *state) volume(key []byte) *modelv1.Volume {
	v, _ := s.volumes.get(&modelv1.Volume{Id: key})
	return v
}

func volumeChange(v *modelv1.Volume) Change { return Change{Kind: KindVolume, Key: v.GetId()} }

// IsMoving reports whether a command moves the volume to another node at a time.
func IsMoving(v *modelv1.Volume, now time.Time) bool { return v.GetMove().GetUntil() > now.UnixNano() }

// AwaitsRename reports whether v, which can be nil, has replaced a volume, and its node has not confirmed the new name yet.
func AwaitsRename(v *modelv1.Volume) bool {
	return v.GetReplacement() != nil && !v.GetReplacement().GetRenamed()
}

// putVolume writes a pinned volume. Its name never changes, and only the end of a move changes its node.
// Neither a removal nor a move starts while a task uses the volume.
func (s *state) putVolume(v *modelv1.Volume) *Conflict {
	if bad := checkID(KindVolume, v.GetId()); bad != nil {
		return bad
	}
	snap, old := Snapshot{state: s}, s.volume(v.GetId())
	moved := old != nil && !bytes.Equal(old.GetNode(), v.GetNode())
	switch other := snap.VolumeByName(v.GetName()); {
	case v.GetName() == "":
		return conflictf(KindVolume, v.GetId(), "has no name")
	case other != nil && !bytes.Equal(other.GetId(), v.GetId()):
		return conflictf(KindVolume, other.GetId(), "already has the name %s", v.GetName())
	case snap.ClusterVolumeByName(v.GetName()) != nil:
		return conflictf(KindVolume, v.GetId(), "has the name of cluster volume %s", v.GetName())
	case old != nil && old.GetName() != v.GetName():
		return conflictf(KindVolume, v.GetId(), "has a name that cannot change")
	case moved && (v.GetMove() != nil || !IsMoving(old, time.Unix(0, s.now)) || !bytes.Equal(old.GetMove().GetTo(), v.GetNode())):
		return conflictf(KindVolume, v.GetId(), "is not being moved to node %s", id.Of(v.GetNode()))
	case s.node(v.GetNode()) == nil && (old == nil || moved):
		return conflictf(KindNode, v.GetNode(), "does not exist, no volume can be on it")
	}
	if v.GetRemoving() || v.GetMove() != nil {
		for t := range snap.TasksByNode(id.Of(v.GetNode())) {
			if !t.Terminal() && slices.Contains(t.Volumes, id.Of(v.GetId())) {
				return conflictf(KindVolume, v.GetId(), "is in use by task %s", t.ID)
			}
		}
	}
	v.Used = v.GetUsed() || old.GetUsed()
	v.Generation = max(v.GetGeneration(), old.GetGeneration())
	// Another node can have a copy as soon as a move has begun.
	v.Moved = v.GetMoved() || old.GetMoved() || v.GetMove() != nil
	v.Meta = s.newMeta(old.GetMeta())
	put(s, &s.volumes, v, volumeChange(v))
	return nil
}

// removeVolume ends the pin of a volume. Its tasks keep running.
func (s *state) removeVolume(x id.ID) {
	if v := s.volume(x[:]); v != nil {
		drop(s, &s.volumes, v, volumeChange(v))
	}
}

// useVolumes records the pinned volumes of a task that is placed on t.Node. It creates those that
// have a name in the plan. A volume on another node causes a Conflict. So two leaders, or the plans
// of two services, never pin a volume twice.
func (s *state) useVolumes(t *Task, planned []*modelv1.Volume) *Conflict {
	if len(planned) == 0 {
		return nil
	}
	t.Volumes = make([]id.ID, 0, len(planned))
	for _, p := range planned {
		v := s.volume(p.GetId())
		if v == nil && p.GetName() != "" {
			v = proto.CloneOf(p)
			v.Node, v.Used, v.Removing = t.Node.Bytes(), false, false
			if c := s.putVolume(v); c != nil {
				return c
			}
		}
		switch {
		case v == nil:
			return conflictf(KindVolume, p.GetId(), "does not exist")
		case v.GetRemoving():
			return conflictf(KindVolume, p.GetId(), "is being removed")
		case IsMoving(v, time.Unix(0, s.now)):
			return conflictf(KindVolume, p.GetId(), "is being moved to node %s", id.Of(v.GetMove().GetTo()))
		case t.Node.IsZero() || id.Of(v.GetNode()) != t.Node:
			return conflictf(KindVolume, p.GetId(), "is on node %s, its task %s cannot be elsewhere", id.Of(v.GetNode()), t.ID)
		}
		s.settleVolume(v)
		t.Volumes = append(t.Volumes, id.Of(v.GetId()))
	}
	return nil
}

// markVolumesUsed records that the pinned volumes of a task have data, if its container was created.
func (s *state) markVolumesUsed(t *Task) {
	created := t.HadContainer()
	for _, x := range t.Volumes {
		if v := s.volume(x[:]); created && v != nil && !v.GetUsed() {
			v = proto.CloneOf(v)
			v.Used, v.Meta = true, s.newMeta(v.GetMeta())
			put(s, &s.volumes, v, volumeChange(v))
		}
	}
}

// volumeOf returns a pinned volume whose data is on the node, or nil. It returns nil for a node that is
// removed because it may be compromised: the removal must not wait, and the tasks of the volume then
// stay pending.
func (s *state) volumeOf(node id.ID) *modelv1.Volume {
	if s.isCondemned(node) {
		return nil
	}
	for v := range (&Snapshot{state: s}).VolumesByNode(node) {
		return v
	}
	return nil
}

// isCondemned reports whether a node is being removed because it may be compromised.
func (s *state) isCondemned(node id.ID) bool {
	return slices.ContainsFunc(s.cluster.GetCondemnation().GetNodes(), func(n *modelv1.Condemned) bool {
		return n.GetRemove() && id.Of(n.GetNode()) == node
	})
}
