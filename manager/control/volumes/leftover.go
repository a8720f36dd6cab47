package volumes

import (
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checkNotLeftover returns an error if the id beside some data on a node belongs to a pin with another name. A move leaves two
// copies with one id, and only one of them can be pinned.
func checkNotLeftover(snap *store.Snapshot, data *modelv1.NodeVolume, node []byte) error {
	if pinned := snap.Volume(id.Of(data.GetId())); pinned != nil && pinned.GetName() != data.GetName() {
		return refuseLeftover(snap, data.GetName(), node, pinned)
	}
	return nil
}

// refuseLeftover returns the error for the copy with a name on a node, whose id belongs to the volume pinned.
func refuseLeftover(snap *store.Snapshot, name string, node []byte, pinned *modelv1.Volume) error {
	other := pinned.GetName()
	if snap.TeamOf(other) != snap.TeamOf(name) {
		other = "NAME" // the caller may not see the volumes of other teams
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s on node %s is a leftover of data that is pinned as another volume",
		name, display.NodeNameOf(snap, id.Of(node))), "to use this copy instead, first end the other pin, which keeps its files: ctl volume unpin "+other)
}
