package dispatch

import (
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// witnessState returns what a witness needs of the state, or nil if the node is not the witness and
// is not to be it.
func witnessState(snap *store.Snapshot, n *modelv1.Node, member *modelv1.Member) *dispatchv1.WitnessState {
	if !n.GetSpec().GetWitness() && !store.IsWitness(member) {
		return nil
	}
	c := snap.Cluster()
	out := &dispatchv1.WitnessState{SnapshotInterval: c.GetSpec().GetSnapshotInterval(), OldSnapshots: c.GetSpec().GetOldSnapshots()}
	if c.GetDataKey().GetSettled() {
		out.OldestDataKey = store.ActiveKey(c)
	}
	for m := range snap.Members() {
		peer := &dispatchv1.WitnessPeer{RaftId: m.GetRaftId(), Node: m.GetNode(), Address: m.GetAddress()}
		if node, err := id.FromBytes(m.GetNode()); err == nil {
			of := snap.Node(node)
			peer.Generation = oldestGeneration(of, snap.Now())
			peer.Keys = keysSince(of, peer.GetGeneration())
		}
		out.Members = append(out.Members, peer)
	}
	return out
}

// keysSince returns the digests of the keys in the certificates of a node, without those before a generation.
func keysSince(n *modelv1.Node, generation uint64) (keys [][]byte) {
	for _, c := range []*modelv1.Certificate{n.GetCurrent(), n.GetPrevious()} {
		if c != nil && c.GetGeneration() >= generation {
			keys = append(keys, c.GetKeySha256())
		}
	}
	return keys
}

// isWitness reports whether a node gets the state of a witness.
func isWitness(snap *store.Snapshot, node id.ID) bool {
	return snap.Node(node).GetSpec().GetWitness() || store.IsWitness(snap.MemberByNode(node))
}

// previousCertTime is how long connections with a superseded certificate stay open.
const previousCertTime = time.Hour

// oldestGeneration returns the generation of the oldest certificate with which a node may have open
// connections.
func oldestGeneration(n *modelv1.Node, now time.Time) uint64 {
	oldest := n.GetCurrent().GetGeneration()
	if p := n.GetPrevious(); p != nil && now.Before(time.Unix(0, p.GetSupersededAt()).Add(previousCertTime)) {
		oldest = p.GetGeneration()
	}
	return max(oldest, n.GetRevoked()+1)
}
