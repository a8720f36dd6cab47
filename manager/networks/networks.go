// Package networks gives the nodes their numbers in the data path, deletes networks that
// are being removed, turns on the check of addresses between nodes, and finds out whether the nodes have closed a port.
//
// The leader calls Step, StartAddressCheck and ConfirmPorts. Package control creates networks and starts their removal, and package
// reconcile gives addresses to tasks.
//
// Invariants: two nodes never have the same number. A network is deleted only after each of its
// addresses has been free for a minute.
package networks

import (
	"context"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxNumber is the highest number of a node: the data path has 16 bits for it, and the
	// last value has another meaning there.
	maxNumber = 65534
	// maxPerStep limits the nodes that one step numbers. The next step numbers the others.
	maxPerStep = 1000
)

// Step numbers the nodes as soon as there is a network or a floating address, and deletes the networks that are being
// removed and have no address left.
func Step(ctx context.Context, db *store.DB) error {
	if p := planStep(db.Store().Snapshot()); len(p.nodes)+len(p.networks) == 0 {
		return nil
	}
	_, err := db.Update(ctx, nil, func(tx *store.Tx) error {
		p := planStep(tx.Base())
		for _, n := range p.nodes {
			if err := tx.SetNodeNumber(n.node, n.number); err != nil {
				return err
			}
		}
		for _, x := range p.networks {
			if err := tx.Delete(store.KindNetwork, x.Bytes()); err != nil {
				return err
			}
		}
		return nil
	})
	return err
}

// A plan contains the changes of one step.
type plan struct {
	nodes    []numberedNode
	networks []id.ID // to be deleted
}

type numberedNode struct {
	node   id.ID
	number uint32
}

func planStep(snap *store.Snapshot) plan {
	var p plan
	used := len(snap.Cluster().GetFloatingAddresses()) > 0
	for n := range snap.Networks() {
		used = true
		if x, err := id.FromBytes(n.GetId()); err == nil && n.GetRemoving() && isFree(snap, x) {
			p.networks = append(p.networks, x)
		}
	}
	if used && snap.CountNodesWithoutNumber() > 0 {
		p.nodes = numberNodes(snap)
	}
	return p
}

// isFree reports whether nothing uses a network.
func isFree(snap *store.Snapshot, network id.ID) bool {
	now := snap.Now().UnixNano()
	for h := range snap.AddressHolders(network) {
		if !h.Free(now) {
			return false
		}
	}
	for range snap.ClaimsOn(store.InUse(store.KindNetwork), network.String()+"/") {
		return false
	}
	return true
}

// numberNodes chooses numbers for the nodes that have none. It continues after the highest
// number, so that the number of a removed node is used again as late as possible.
func numberNodes(snap *store.Snapshot) []numberedNode {
	taken, last := make(map[uint32]bool), uint32(0)
	for n := range snap.NodesByNumber() {
		last = n.GetNumber()
		taken[last] = true
	}
	var out []numberedNode
	for n := range snap.Nodes() {
		x, err := id.FromBytes(n.GetId())
		if err != nil || n.GetNumber() != 0 || n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING {
			continue
		}
		if len(taken) == maxNumber || len(out) == maxPerStep {
			return out
		}
		for last = last%maxNumber + 1; taken[last]; last = last%maxNumber + 1 {
		}
		taken[last] = true
		out = append(out, numberedNode{x, last})
	}
	return out
}
