package networks

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/store"
)

// StartAddressCheck makes the nodes check the addresses of each other's containers. Only this function turns the check on
// in a swarm that was created without it.
func StartAddressCheck(ctx context.Context, db *store.DB) error {
	if db.Snapshot().Cluster().GetChecksAddresses() {
		return nil
	}
	_, err := db.Update(ctx, nil, func(tx *store.Tx) error {
		if tx.Cluster().GetChecksAddresses() {
			return nil
		}
		c := proto.CloneOf(tx.Cluster())
		c.ChecksAddresses = true
		return tx.PutCluster(c)
	})
	return err
}
