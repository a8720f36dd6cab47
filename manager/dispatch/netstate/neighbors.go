package netstate

import (
	"slices"

	"github.com/skep-project/skep/manager/dispatch/datapath"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// neighborhood has the nodes that probe each other without tasks, and what they were computed from.
type neighborhood struct {
	byNode map[uint32][]uint32 // never changed, because sessions share the lists
	// nodesChanged is true if a node has changed since byNode was computed.
	nodesChanged bool
	cluster      *modelv1.Cluster
	needed       bool // a service needed the data path
}

// crossesNodes reports whether the containers or clients of a scope send packets from one node to another.
func (s networkScope) crossesNodes() bool { return s.kind == inNetwork || s.kind == published }

// updateNeighbors gives each node its neighbors as peers. Neighbors need a router, so nodes have them only while a service needs
// the data path, or a fault of it has not ended.
func (n *Networks) updateNeighbors(snap *store.Snapshot) {
	was := n.neighbors
	now := neighborhood{cluster: snap.Cluster(), needed: n.crossingUses > 0}
	if was.cluster == now.cluster && was.needed == now.needed && !was.nodesChanged {
		return
	}
	members := datapath.Members(snap)
	if now.needed || slices.ContainsFunc(members, func(m datapath.Member) bool { return m.Fault != nil }) {
		now.byNode = datapath.Neighbors(members)
	}
	n.neighbors = now
	n.useNeighbors(snap, now.byNode, was.byNode, 1)
	n.useNeighbors(snap, was.byNode, now.byNode, -1)
}

// useNeighbors adds by to the users of each neighbor that except does not have.
func (n *Networks) useNeighbors(snap *store.Snapshot, neighbors, except map[uint32][]uint32, by int) {
	for node, peers := range neighbors {
		for _, peer := range peers {
			if !slices.Contains(except[node], peer) {
				n.use(snap, networkScope{kind: neighborsOfNode, node: node}, peerKey(peer), by)
			}
		}
	}
}
