// Package datapath decides which nodes probe each other on the data path, and which ones are unreachable.
//
// Every manager calls [Members] and [Neighbors] to tell its agents whom to probe. The leader adds the reports of the agents to
// the members, and calls [Judge]. All functions are pure.
//
// Invariants:
//   - The report of one node never makes another node unreachable.
//   - A node becomes unreachable through its peers only while more than half of the members reach each other.
//   - A fault between members ends only after an answered probe, or when only one member is left.
package datapath

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ringDistance is the number of neighbors on each side of a node, in the order of the node numbers. With two, a node still has
// enough witnesses if one of its neighbors fails, and up to five nodes all probe each other.
const ringDistance = 2

// A Member is a node that probes other nodes and is probed by them.
type Member struct {
	ID     id.ID
	Number uint32
	Name   string
	// Address is where other nodes send their packets for it.
	Address string
	// Fault is the stored verdict, or nil.
	Fault *modelv1.DataPathFault
	// Connected is true if the leader knows that the host is running. Otherwise neither the node's report nor its silence counts.
	Connected bool
	// Report is the newest report of the node, or nil.
	Report *dispatchv1.PeerReport
}

// Members returns the members in the order of their numbers, without the fields that only the leader knows. It leaves out nodes
// that are down, have no supported agent or cannot have a data path.
func Members(snap *store.Snapshot) (members []Member) {
	encrypted := snap.Cluster().GetSpec().GetNetworks().GetEncryption() != modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF
	for n := range snap.NodesByNumber() {
		if isMember(n, encrypted) {
			x, _ := id.FromBytes(n.GetId()) // the store has checked it
			members = append(members, Member{ID: x, Number: n.GetNumber(), Name: NameOf(n), Address: store.DataAddressOf(n), Fault: n.GetStatus().GetDataPathFault()})
		}
	}
	return members
}

func isMember(n *modelv1.Node, encrypted bool) bool {
	d, address := n.GetDescription(), store.DataAddressOf(n)
	switch {
	case n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN, n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING:
		return false
	case !featurelevel.HasSupportedAgent(n), d.GetNetworkFault() != "", address == "":
		return false
	case encrypted:
		return len(d.GetWireguardKey()) > 0
	}
	return !strings.Contains(address, ":") // packets without encryption need IPv4
}

// SameAddressAs returns the name of another connected member that has the address of m, or "".
func SameAddressAs(m Member, members []Member) string {
	for _, other := range members {
		if other.ID != m.ID && other.Connected && other.Address == m.Address {
			return other.Name
		}
	}
	return ""
}

// NameOf returns the name of a node for the messages about it.
func NameOf(n *modelv1.Node) string {
	return cmp.Or(n.GetSpec().GetName(), n.GetDescription().GetHostname())
}

// Neighbors returns, by node number, the sorted numbers of the nodes that a member probes even if they have no task. These are
// the members next to it, and its lost peers, because only an answer ends that fault. The relation is symmetric.
//
// The neighbors of an unreachable member may be cut off with it. So while there is one, the other members form a ring of their own
// and take turns in probing the unreachable ones. Each member also probes those opposite to it, which finds the rest of such a group.
func Neighbors(members []Member) map[uint32][]uint32 {
	all := make(map[uint32][]uint32, len(members))
	connect := func(a, b uint32) {
		if a != b && !slices.Contains(all[a], b) {
			all[a], all[b] = append(all[a], b), append(all[b], a)
		}
	}
	connectRing := func(ring []Member, firstDistance, count int) {
		for i, m := range ring {
			for step := range count {
				connect(m.Number, ring[(i+firstDistance+step)%len(ring)].Number)
			}
		}
	}
	connectRing(members, 1, ringDistance)
	reachable := slices.DeleteFunc(slices.Clone(members), func(m Member) bool { return m.Fault.GetUnreachable() })
	if len(reachable) > 0 && len(reachable) < len(members) {
		connectRing(reachable, 1, ringDistance)
		connectRing(members, len(members)/2, minWitnesses)
		turn := 0
		for _, m := range members {
			for i := 0; i < minWitnesses && m.Fault.GetUnreachable(); i++ {
				connect(m.Number, reachable[turn%len(reachable)].Number)
				turn++
			}
		}
	}
	for _, p := range storedPairs(members) {
		connect(members[p.low].Number, members[p.high].Number)
	}
	for _, numbers := range all {
		slices.Sort(numbers)
	}
	return all
}

// A pair has the indexes of two members.
type pair struct{ low, high int }

func pairOf(a, b int) pair { return pair{min(a, b), max(a, b)} }

func comparePairs(a, b pair) int {
	return cmp.Or(cmp.Compare(a.low, b.low), cmp.Compare(a.high, b.high))
}

// storedPairs returns the pairs in which one member has the other as a lost peer, sorted.
func storedPairs(members []Member) (pairs []pair) {
	index := make(map[string]int, len(members))
	for i, m := range members {
		index[string(m.ID.Bytes())] = i
	}
	for i, m := range members {
		for _, peer := range m.Fault.GetLostPeers() {
			if other, isMember := index[string(peer.GetNode())]; isMember {
				pairs = append(pairs, pairOf(i, other))
			}
		}
	}
	slices.SortFunc(pairs, comparePairs)
	return slices.Compact(pairs)
}
