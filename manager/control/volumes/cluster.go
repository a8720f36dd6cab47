package volumes

import (
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
)

// checkNotCluster returns an error for the name of a cluster volume. It is not ErrNotFound, which "volume rm --force" takes for success.
func checkNotCluster(snap *store.Snapshot, operation, name, hint string) error {
	if snap.ClusterVolumeByName(name) == nil {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s volume %s: it is a cluster volume, and this request is for the volumes of nodes", operation, name), hint)
}
