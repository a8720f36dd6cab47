// Package floating chooses the candidates of each floating address. The leader calls Step, and package control calls Ranked when an
// admin adds an address. [HostPorts] decides which ports with mode=host an address forwards. [FailingAddresses] returns the addresses at
// which requests fail, by the rules that `ctl explain` uses.
//
// The candidates decide on their LAN which of them holds the address, so a takeover needs no manager.
//
// Invariants: a node that is no candidate releases the address, which resets its connections. So a holder stays a candidate while it
// is eligible, unless it is a last resort. Ranking a second time changes nothing.
package floating

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Step stores the candidates if they have changed.
func Step(ctx context.Context, db *store.DB) error {
	if reranked(db.Snapshot()) == nil {
		return nil
	}
	_, err := db.Update(ctx, nil, func(tx *store.Tx) error {
		if c := reranked(tx.Base()); c != nil {
			return tx.PutCluster(c)
		}
		return nil
	})
	return err
}

// reranked returns the cluster with new candidates, or nil if they stay the same.
func reranked(snap *store.Snapshot) *modelv1.Cluster {
	old := snap.Cluster().GetFloatingAddresses()
	now := Ranked(old, snap.Nodes())
	if slices.EqualFunc(old, now, func(a, b *modelv1.FloatingAddress) bool { return proto.Equal(a, b) }) {
		return nil
	}
	c := proto.CloneOf(snap.Cluster())
	c.FloatingAddresses = now
	return c
}

// ReadyCandidates returns the candidates that are up, in their order.
func ReadyCandidates(snap *store.Snapshot, a *modelv1.FloatingAddress) (ready []*modelv1.Node) {
	for _, key := range a.GetCandidates() {
		if x, err := id.FromBytes(key); err == nil && floatingspec.IsUp(snap.Node(x)) {
			ready = append(ready, snap.Node(x))
		}
	}
	return ready
}
