package store

import (
	"bytes"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A restored state can be older than a pinned volume, or than its move to another node. So in a new
// history, the first list of volumes from each node adds those that the state does not know, and corrects
// the nodes of those that have moved.
//
// A host that has left the swarm and joined again is a new node. Its first list of volumes moves those that it
// has from the old node to this one.

// setHistoryStart records where the history of c began, if it follows another one.
func (s *state) setHistoryStart(old, c *modelv1.Cluster) {
	c.HistoryIndex, c.HistoryAt = old.GetHistoryIndex(), old.GetHistoryAt()
	if len(old.GetHistory()) > 0 && !bytes.Equal(old.GetHistory(), c.GetHistory()) && recordsHistoryStart(c) {
		c.HistoryIndex, c.HistoryAt = s.index, s.now
	}
}

// AwaitsVolumes reports whether n has not listed its pinned volumes since the cluster was restored
// or forced. In a cluster with only one history it is always false.
func (s *Snapshot) AwaitsVolumes(n *modelv1.Node) bool { return s.state.awaitsVolumes(n) }

func (s *state) awaitsVolumes(n *modelv1.Node) bool {
	return n.GetVolumesIndex() < s.cluster.GetHistoryIndex()
}

// findVolumes moves the volumes in the first description that n sends to n, and adds those in the first
// one in this history. n still has its earlier description: if that lists a volume which the state does
// not know, an operator had ended the pin.
func (s *state) findVolumes(n *modelv1.Node, d *modelv1.NodeDescription) {
	first := n.GetVolumesIndex() == 0 && readsFirstVolumeList(s.cluster)
	restored := s.awaitsVolumes(n)
	if d.GetVolumesUnknown() || !first && !restored {
		return
	}
	n.VolumesIndex = s.index
	if restored {
		s.correctLost(n, d)
	}
	for _, name := range slices.Sorted(maps.Keys(d.GetVolumes())) {
		x := d.GetVolumes()[name]
		if first {
			s.takeOver(n, name, x)
		}
		if restored && !bytes.Equal(x, n.GetDescription().GetVolumes()[name]) {
			s.correctReplaced(n, name, x)
			s.findVolume(n, name, x, first)
		}
	}
}

// correctReplaced lets the pins of n follow its list, in which the data x has got a name since the state was saved.
func (s *state) correctReplaced(n *modelv1.Node, name string, x []byte) {
	named, data := (&Snapshot{state: s}).VolumeByName(name), s.volume(x)
	if named == data || checkID(KindVolume, x) != nil || !correctsReplacedVolumes(s.cluster) {
		return
	}
	isSettledHere := func(v *modelv1.Volume) bool { return bytes.Equal(v.GetNode(), n.GetId()) && !AwaitsRename(v) }
	if isSettledHere(data) {
		s.removeVolume(id.Of(x))
	}
	if isSettledHere(named) && s.volume(x) == nil {
		s.removeVolume(id.Of(named.GetId()))
		// The name and the id are free, so there is no conflict.
		_ = s.putVolume(&modelv1.Volume{Id: x, Name: name, Labels: named.GetLabels(), Node: n.GetId(), Used: true, Moved: true, Found: true, AlsoOn: named.GetAlsoOn()})
	}
}

// correctLost corrects the nodes of volumes that n had according to the state, if n does not have them any
// more and exactly one other node has them.
func (s *state) correctLost(n *modelv1.Node, d *modelv1.NodeDescription) {
	for _, v := range slices.Collect((&Snapshot{state: s}).VolumesByNode(id.Of(n.GetId()))) {
		if others := v.GetAlsoOn(); !v.GetMoved() && len(others) == 1 && !lists(d, v) && lists(s.node(others[0]).GetDescription(), v) {
			s.correctNode(v, others[0])
		}
	}
}

// takeOver moves a pinned volume to n, which has its data, if its node is down or was removed. Only the
// first list of a node can do so, because a later one can contain an outdated copy. After a move, each node
// can have one, so an operator must decide.
func (s *state) takeOver(n *modelv1.Node, name string, x []byte) {
	v := s.volume(x)
	old := s.node(v.GetNode())
	if v.GetName() != name || v.GetMoved() || old != nil && !s.isGone(old) {
		return
	}
	v = proto.CloneOf(v)
	v.Node, v.Meta = n.GetId(), s.newMeta(v.GetMeta())
	put(s, &s.volumes, v, volumeChange(v))
}

// isGone reports whether a node that had volumes is down. After a restore, this only counts when the node has
// reported its volumes.
func (s *state) isGone(n *modelv1.Node) bool {
	return n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN && !s.awaitsVolumes(n)
}

// findVolume adds a volume whose data is on n. If another node has reported a volume with this name,
// an operator must choose one. first is true if n has never listed its volumes, so that x can be older than the backup.
func (s *state) findVolume(n *modelv1.Node, name string, x []byte, first bool) {
	v := (&Snapshot{state: s}).VolumeByName(name)
	moved := v != nil && bytes.Equal(v.GetId(), x)
	// The pin in the backup has ended since, and n has got a new one.
	newer := !first || s.mayBeRestoredData(name, x)
	replaced := newer && v.GetMeta().GetCreatedIndex() < s.cluster.GetHistoryIndex() && findsNewerPins(s.cluster)
	switch {
	case v == nil && s.volume(x) == nil:
		// A conflict means that the id is invalid, or that a cluster volume has the name. The node then keeps the data, and no task gets it.
		_ = s.putVolume(&modelv1.Volume{Id: x, Name: name, Node: n.GetId(), Used: true, Found: true})
	case v == nil || bytes.Equal(v.GetNode(), n.GetId()):
	case moved && !v.GetMoved() && s.hasLost(v):
		s.correctNode(v, n.GetId())
	case moved || replaced || v.GetFound():
		v = proto.CloneOf(v)
		v.Found, v.AlsoOn = true, append(v.AlsoOn, n.GetId())
		_ = s.putVolume(v) // its name and node are unchanged, so there is no conflict
	}
}

// SearchTime is the time after a restore of the swarm in which operators look for missing hosts, and repeat the changes
// that the backup lacks.
const SearchTime = 7 * 24 * time.Hour

// mayBeRestoredData reports whether the data x of a new node can have replaced the volume with the name after the backup
// of the state. It is older if a node had it under this name at the time of that backup.
func (s *state) mayBeRestoredData(name string, x []byte) bool {
	if !findsDataOnNewNodes(s.cluster) || s.now-s.cluster.GetHistoryAt() > int64(SearchTime) {
		return false
	}
	for n := range s.nodes.all() {
		if bytes.Equal(n.GetDescription().GetVolumes()[name], x) {
			return false
		}
	}
	return true
}

// lists reports whether a node with this description has the data of v.
func lists(d *modelv1.NodeDescription, v *modelv1.Volume) bool {
	return bytes.Equal(d.GetVolumes()[v.GetName()], v.GetId())
}

// hasLost reports whether the node of v is known not to have the data.
func (s *state) hasLost(v *modelv1.Volume) bool {
	n := s.node(v.GetNode())
	return n == nil || !s.awaitsVolumes(n) && !lists(n.GetDescription(), v)
}

// correctNode records that v moved to a node after the state had been saved.
func (s *state) correctNode(v *modelv1.Volume, node []byte) {
	v = proto.CloneOf(v)
	v.Node, v.Used, v.Moved, v.Found, v.AlsoOn, v.Move, v.Meta = node, true, true, true, nil, nil, s.newMeta(v.GetMeta())
	put(s, &s.volumes, v, volumeChange(v))
}

// settleVolume records that a task has been placed with a volume that was found on its node, or whose move
// was interrupted.
func (s *state) settleVolume(v *modelv1.Volume) {
	if !v.GetFound() && v.GetMove() == nil {
		return
	}
	v = proto.CloneOf(v)
	v.Found, v.AlsoOn, v.Move = false, nil, nil
	_ = s.putVolume(v) // its name and node are unchanged, so there is no conflict
}
