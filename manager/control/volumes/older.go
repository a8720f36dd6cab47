package volumes

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// AcceptCommand returns the one command that accepts the older data of all volumes of a node.
func AcceptCommand(snap *store.Snapshot, node id.ID) string {
	var refs []string
	for v := range snap.VolumesByNode(node) {
		if v.GetOlder() && snap.InScope(v.GetName()) {
			refs = append(refs, display.NodeRefOf(snap, node)+"/"+v.GetName())
		}
	}
	slices.Sort(refs)
	return "ctl volume use " + strings.Join(refs, " ")
}

// olderFault returns the fault of a volume with older data.
func olderFault(snap *store.Snapshot, v *modelv1.Volume) string {
	return "its data is older than the swarm last saw, as after a return to a snapshot of the disk; to continue with that data: " +
		AcceptCommand(snap, id.Of(v.GetNode()))
}

// accept makes the older data of v the current one. The node raises the counter above the highest known value, so that a
// later return to any earlier snapshot is noticed too. No task has the volume, so the services need not stop.
func (r *replacement) accept(ctx context.Context, v *modelv1.Volume) error {
	req := &dispatchv1.RenameVolumeRequest{
		Id: v.GetId(), Name: v.GetName(), Source: v.GetName(), KeepAs: r.keptName(r.snapshot(), v.GetName()), Generation: v.GetGeneration(),
	}
	if err := r.askNode(ctx, dispatchv1.StreamKind_STREAM_KIND_RENAME_VOLUME, req, &dispatchv1.RenameVolumeResponse{}); err != nil {
		return err
	}
	// The next report of the node would clear the mark too, but the entry records who has accepted the data.
	volume := func(*store.Snapshot) (id.ID, error) { return id.Of(v.GetId()), nil }
	_, err := request.Change(ctx, r.cfg.DB, r.called, volume, func(tx *store.Tx, x id.ID) error {
		stored := proto.CloneOf(tx.Volume(x))
		if stored == nil {
			return r.refuse(v.GetName(), "see: ctl volume ls", "another command has changed it in the meantime")
		}
		stored.Older = false
		return tx.PutVolume(stored)
	})
	return err
}
