package control

import (
	"net/netip"
	"strings"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/networkspec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// isIsolatedNetwork reports whether a network name, in upper or lower case, is that of the isolated
// network.
func isIsolatedNetwork(name string) bool { return strings.EqualFold(name, clusterspec.IsolatedNetwork) }

// ensureIsolatedNetwork creates the isolated network if it does not exist.
func ensureIsolatedNetwork(tx *store.Tx) error {
	if _, held := tx.Holder(store.ClaimNetworkName, clusterspec.IsolatedNetwork); held {
		return nil
	}
	var subnets []netip.Prefix
	if subnet, ok := chooseSubnet(tx.Snapshot, networkspec.PoolsOf(tx.Cluster().GetSpec().GetNetworks()).Shared(), netip.Prefix{}); ok {
		subnets = append(subnets, subnet)
	}
	// The id can differ when the transaction runs again, because no answer contains it.
	return createNetwork(tx, &modelv1.Network{Id: id.New().Bytes(), Spec: &modelv1.NetworkSpec{Name: clusterspec.IsolatedNetwork, Isolated: true}}, subnets)
}
