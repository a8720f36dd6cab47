package dispatch

import (
	"bytes"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// lostForKeys is how long a node must be lost until it no longer delays new WireGuard keys. Its tasks
// are Orphaned from then on.
const lostForKeys = 24 * time.Hour

// nextKeys decides when nodes replace their WireGuard keys, see "WireGuard key replacement" in
// docs/dev/ordering-rules.md. It has the nodes whose next key is not shared yet, and is
// built again by each leader. The zero value is ready to use.
//
// Invariant: a key is shared only after every node has it that can still run containers.
type nextKeys map[id.ID]nextKey

// A nextKey is the key that a node wants to use.
type nextKey struct {
	key []byte
	// index is an index of the cluster state that has the key.
	index uint64
}

// share writes a key that all nodes have into the status of its node. It shares one key per call:
// two hosts that change their keys at the same moment cannot start a handshake with each other.
func (k *nextKeys) share(snap *store.Snapshot, l *leases, now time.Time) {
	k.update(snap, l)
	if len(*k) == 0 {
		return
	}
	applied := l.appliedByAll(now)
	for _, x := range slices.SortedFunc(maps.Keys(*k), id.Compare) {
		if next := (*k)[x]; next.index <= applied {
			ls := l.nodes[x]
			s := cloneStatus(ls.status)
			s.WireguardSharedKey = next.key
			l.set(ls, s)
			return
		}
	}
}

// update reads the next keys from the state.
func (k *nextKeys) update(snap *store.Snapshot, l *leases) {
	was := *k
	*k = nil
	if !snap.HasNextKeys() {
		return
	}
	*k = nextKeys{}
	for n := range snap.NodesWithNextKey() {
		x, _ := id.FromBytes(n.GetId()) // the store has checked it
		key := n.GetDescription().GetWireguardNextKey()
		lease := l.nodes[x]
		if lease == nil || bytes.Equal(lease.status.GetWireguardSharedKey(), key) {
			continue
		}
		next, known := was[x]
		if !known || !bytes.Equal(next.key, key) {
			next = nextKey{key, snap.Index()}
		}
		(*k)[x] = next
	}
}

// appliedByAll returns the index of the cluster state that every node has applied. It ignores nodes
// that run no containers any more.
func (l *leases) appliedByAll(now time.Time) uint64 {
	lowest := uint64(math.MaxUint64)
	for _, ls := range l.nodes {
		if !ls.hasNoContainers(now) {
			lowest = min(lowest, ls.applied)
		}
	}
	return lowest
}

// hasNoContainers reports whether a node that is Down has stopped its containers, never had any, or was
// lost so long ago that its tasks count as ended.
func (l *lease) hasNoContainers(now time.Time) bool {
	if l.state != modelv1.NodeState_NODE_STATE_DOWN {
		return false
	}
	switch l.status.GetFarewell() {
	case modelv1.Farewell_FAREWELL_LEAVING, modelv1.Farewell_FAREWELL_HOST_DOWN:
		return true
	}
	return len(l.status.GetBoot()) == 0 || now.Sub(time.Unix(0, l.status.GetLostSince())) >= lostForKeys
}
