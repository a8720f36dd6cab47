package networks

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/store"
)

// StartAddressCheck makes the nodes check the addresses of each other's containers, as soon as all agents pass connections on
// in a way that the check accepts. It stays on, so that a compromised node cannot end it by reporting an old version.
func StartAddressCheck(ctx context.Context, db *store.DB) error {
	if !addressCheckIsDue(db.Store().Snapshot()) {
		return nil
	}
	_, err := db.Update(ctx, nil, func(tx *store.Tx) error {
		if !addressCheckIsDue(tx.Base()) {
			return nil
		}
		c := proto.CloneOf(tx.Cluster())
		c.ChecksAddresses = true
		return tx.PutCluster(c)
	})
	return err
}

func addressCheckIsDue(snap *store.Snapshot) bool {
	if snap.Cluster().GetChecksAddresses() || snap.FeatureLevel() < featurelevel.Fourth {
		return false
	}
	for n := range snap.Nodes() {
		if featurelevel.HasOlderAgent(n, featurelevel.Fourth) {
			return false
		}
	}
	return true
}
