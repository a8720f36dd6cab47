package control

import (
	"context"
	"errors"
	"math/bits"
	"net/netip"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/networkspec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxGrownSize is the number of addresses at which a network stops growing. It is that of the largest
// subnet that an operator can choose.
const maxGrownSize = 1 << (32 - networkspec.MinSubnetLength)

// GrowNetworks gives another subnet to each network of which 80 % of the addresses are in use, unless
// the operator has chosen its subnets. The new subnet is as large as all others together, so even a
// large network has few of them. If the address pools have no free subnet, the network stays as it is.
func GrowNetworks(ctx context.Context, db *store.DB) error {
	var errs []error
	for _, x := range crowdedNetworks(db.Store().Snapshot()) {
		_, err := db.Update(ctx, nil, func(tx *store.Tx) error { return growNetwork(tx, x) })
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// crowdedNetworks returns the networks that need and can get another subnet.
func crowdedNetworks(snap *store.Snapshot) (all []id.ID) {
	for n := range snap.Networks() {
		if !isCrowded(snap, n) {
			continue
		}
		if _, ok := nextSubnet(snap, n); ok {
			all = append(all, id.Of(n.GetId()))
		}
	}
	return all
}

func growNetwork(tx *store.Tx, x id.ID) error {
	n := tx.Network(x)
	if !isCrowded(tx.Snapshot, n) {
		return nil // another transaction has removed it
	}
	subnet, ok := nextSubnet(tx.Snapshot, n)
	if !ok {
		return nil
	}
	n = proto.CloneOf(n)
	n.Subnets = append(n.Subnets, subnet.String())
	return errors.Join(claimSubnet(tx, n.GetSpec().GetName(), x, subnet), tx.PutNetwork(n))
}

// isCrowded reports whether a network grows and 80 % of its addresses are in use. These include the
// addresses that no task can get: three of each subnet, and those released less than a minute ago.
func isCrowded(snap *store.Snapshot, n *modelv1.Network) bool {
	if n == nil || n.GetRemoving() || len(n.GetSpec().GetSubnets()) > 0 {
		return false
	}
	used, now := uint32(0), snap.Now().UnixNano()
	for h := range snap.AddressHolders(id.Of(n.GetId())) {
		if !h.Free(now) {
			used++
		}
	}
	for range n.GetSubnets() {
		used += 3 // package allocate never chooses them
	}
	return used*5 >= sizeOf(n)*4
}

// sizeOf returns the number of addresses in the subnets of a network.
func sizeOf(n *modelv1.Network) (size uint32) {
	for _, text := range n.GetSubnets() {
		if p := prefixOf(text); p.IsValid() {
			size += 1 << (32 - p.Bits())
		}
	}
	return size
}

// nextSubnet chooses another subnet for a network: as large as those that it has, or smaller if the
// pools have no such subnet or are too small for it.
func nextSubnet(snap *store.Snapshot, n *modelv1.Network) (netip.Prefix, bool) {
	size := sizeOf(n)
	if size >= maxGrownSize {
		return netip.Prefix{}, false
	}
	pools := networkspec.PoolsOf(snap.Cluster().GetSpec().GetNetworks())
	newest, _ := newestChosen(snap)
	for length := min(33-bits.Len32(size), networkspec.BlockLength); length < pools.Length; length++ {
		if subnet, ok := chooseSubnet(snap, pools.Larger(length), newest); ok {
			return subnet, true
		}
	}
	return chooseSubnet(snap, pools, newest)
}
