package store

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// orderByKey sorts the nodes that have a WireGuard key by that key.
func orderByKey(key func(*modelv1.Node) []byte) order[*modelv1.Node] {
	return order[*modelv1.Node]{
		less: func(a, b *modelv1.Node) bool {
			return cmp.Or(bytes.Compare(key(a), key(b)), bytes.Compare(a.GetId(), b.GetId())) < 0
		},
		holds: func(n *modelv1.Node) bool { return len(key(n)) > 0 },
		rank:  func(n *modelv1.Node) uint64 { return rankOf(key(n)) },
	}
}

// withOwnKeys returns the new description of a node. If another node has reported one of its
// WireGuard keys before, it removes that key and adds the reason, which operators see as a
// condition. Otherwise a node could take the packets of another one.
func (s *state) withOwnKeys(old *modelv1.Node, d *modelv1.NodeDescription) *modelv1.NodeDescription {
	if !dropsDuplicateKeys(s.cluster) {
		return d
	}
	for _, key := range []*[]byte{&d.WireguardKey, &d.WireguardNextKey} {
		if first := s.otherWithKey(old, *key); first != nil {
			*key = nil
			d.NetworkFault = fmt.Sprintf("node %s has reported the WireGuard key of this host first; if this host is a copy of that one, run \"ctl swarm leave\" and \"ctl swarm join\" on it", id.Of(first.GetId()))
		}
	}
	return d
}

// otherWithKey returns the node that has a key which n must not use, or nil. A node can always use
// the keys that it has.
func (s *state) otherWithKey(n *modelv1.Node, key []byte) *modelv1.Node {
	d := n.GetDescription()
	if len(key) == 0 || bytes.Equal(key, d.GetWireguardKey()) || bytes.Equal(key, d.GetWireguardNextKey()) {
		return nil
	}
	probe := &modelv1.Node{Description: &modelv1.NodeDescription{WireguardKey: key, WireguardNextKey: key}}
	for _, by := range []int{nodeByKey, nodeByNextKey} {
		for other := range s.nodes.run(by, probe, func(o *modelv1.Node) bool {
			return bytes.Equal(o.GetDescription().GetWireguardKey(), key) || bytes.Equal(o.GetDescription().GetWireguardNextKey(), key)
		}) {
			if !bytes.Equal(other.GetId(), n.GetId()) {
				return other
			}
		}
	}
	return nil
}

// NodesWithNextKey walks the nodes that are about to replace their WireGuard key.
func (s *Snapshot) NodesWithNextKey() iter.Seq[*modelv1.Node] {
	return s.state.nodes.run(nodeByNextKey, &modelv1.Node{}, func(*modelv1.Node) bool { return true })
}

// HasNextKeys reports whether a node is about to replace its WireGuard key, in constant time.
func (s *Snapshot) HasNextKeys() bool { return s.state.nodes.trees[nodeByNextKey].Len() > 0 }
