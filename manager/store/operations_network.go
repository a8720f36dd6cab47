package store

import (
	"bytes"
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func networkOrders() []order[*modelv1.Network] {
	return []order[*modelv1.Network]{
		{less: func(a, b *modelv1.Network) bool { return bytes.Compare(a.GetId(), b.GetId()) < 0 }},
		{less: func(a, b *modelv1.Network) bool {
			return cmp.Or(cmp.Compare(a.GetSpec().GetName(), b.GetSpec().GetName()), bytes.Compare(a.GetId(), b.GetId())) < 0
		}},
	}
}

// putNetwork writes a network. Its settings never change. It keeps its subnets and can get more of
// them. The removal of a network does not start while a service uses it, unless the service is being
// removed. The name of the network is free from then on.
func (s *state) putNetwork(n *modelv1.Network) *Conflict {
	if bad := checkID(KindNetwork, n.GetId()); bad != nil {
		return bad
	}
	old, had := s.networks.get(n)
	kept := n.GetSubnets()[:min(len(n.GetSubnets()), len(old.GetSubnets()))]
	if had && (!proto.Equal(old.GetSpec(), n.GetSpec()) || !slices.Equal(old.GetSubnets(), kept)) {
		return conflictf(KindNetwork, n.GetId(), "has settings that cannot change")
	}
	if n.GetRemoving() {
		snap := Snapshot{state: s}
		for c := range snap.ClaimsOn(InUse(KindNetwork), id.Of(n.GetId()).String()+"/") {
			if !s.service(c.GetOwner()).GetRemoving() {
				return conflictf(KindNetwork, n.GetId(), "is in use by %s", id.Of(c.GetOwner()))
			}
		}
	}
	n.Meta = s.newMeta(old.GetMeta())
	put(s, &s.networks, n, networkChange(n))
	return nil
}

func networkChange(n *modelv1.Network) Change { return Change{Kind: KindNetwork, Key: n.GetId()} }

// removeNetwork deletes a network and the claims that it owns, unless a service uses it or
// one of its addresses is held or was released less than a minute ago.
func (s *state) removeNetwork(x id.ID) *Conflict {
	n := s.network(x[:])
	if n == nil {
		return nil
	}
	snap := Snapshot{state: s}
	for c := range snap.ClaimsOn(InUse(KindNetwork), x.String()+"/") {
		return conflictf(KindNetwork, x.Bytes(), "is in use by %s", id.Of(c.GetOwner()))
	}
	for h := range snap.AddressHolders(x) {
		if !h.Free(s.now) {
			return conflictf(KindNetwork, x.Bytes(), "still has the address %s", h.Addr())
		}
	}
	drop(s, &s.networks, n, networkChange(n))
	s.dropClaimsOf(x)
	return nil
}

// setNodeNumber gives a number to a node that has none.
func (s *state) setNodeNumber(op *logv1.NodeNumber) *Conflict {
	old := s.node(op.GetNode())
	if old == nil || old.GetNumber() != 0 {
		return nil
	}
	if other := (&Snapshot{state: s}).NodeByNumber(op.GetNumber()); other != nil {
		return conflictf(KindNode, op.GetNode(), "cannot have number %d, which node %s has", op.GetNumber(), id.Of(other.GetId()))
	}
	n := proto.CloneOf(old)
	n.Number = op.GetNumber()
	n.Meta = s.newMeta(old.GetMeta())
	put(s, &s.nodes, n, Change{Kind: KindNode, Key: n.GetId()})
	return nil
}
