package control

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// removalTime is how long the managers leave the removal of a pinned volume to the request that began it. It is longer than
// the node's answer takes.
const removalTime = 30 * time.Second

// FinishVolumeRemovals completes removals of pinned volumes whose requests were interrupted, for example by the loss of the
// leader. Without it, no task would get such a volume until an operator repeats the command. The leader calls it.
func (s *Server) FinishVolumeRemovals(ctx context.Context) error {
	snap := s.snapshot()
	var all []error
	for v := range snap.Volumes() {
		n := snap.Node(idOf(v.GetNode()))
		if v.GetRemoving() && isReady(n) && now(snap)-v.GetMeta().GetUpdatedAt() >= int64(removalTime) {
			all = append(all, s.finishVolumeRemoval(ctx, snap, n, v))
		}
	}
	return errors.Join(all...)
}

// finishVolumeRemoval keeps the volume if a service has been created for it meanwhile and the node still has the data.
func (s *Server) finishVolumeRemoval(ctx context.Context, snap *store.Snapshot, n *modelv1.Node, v *modelv1.Volume) error {
	resp := &dispatchv1.ListVolumesResponse{}
	if err := s.cfg.CallNode(ctx, idOf(n.GetId()), dispatchv1.StreamKind_STREAM_KIND_LIST_VOLUMES, &dispatchv1.ListVolumesRequest{Names: []string{v.GetName()}}, resp); err != nil {
		return err
	}
	for _, found := range resp.GetVolumes() {
		if !bytes.Equal(found.GetId(), v.GetId()) {
			continue
		}
		if len(servicesPinnedTo(snap, v)) > 0 {
			return s.keepVolume(ctx, v.GetName())
		}
		err := s.deleteVolume(ctx, snap, volumeView(snap, n, found))
		if errdefs.IsFailedPrecondition(err) { // the node has refused, so the volume stays
			return nil
		}
		return err
	}
	return s.endPin(ctx, v.GetName())
}

// deleteVolume deletes a volume that no task uses on its node, and then the record of a pinned one.
func (s *Server) deleteVolume(ctx context.Context, snap *store.Snapshot, v *controlv1.VolumeView) error {
	name := v.GetVolume().GetName()
	_, ended := volumeUsers(snap, v.GetNode(), v.GetVolume())
	req := &dispatchv1.RemoveVolumeRequest{Name: name, Ended: ended, Copy: v.GetVolume().GetCopy()}
	err := s.cfg.CallNode(ctx, idOf(v.GetNode()), dispatchv1.StreamKind_STREAM_KIND_REMOVE_VOLUME, req, &dispatchv1.RemoveVolumeResponse{})
	switch {
	case errdefs.IsFailedPrecondition(err) && v.GetPinned(): // the node has refused, or is down
		return errors.Join(err, s.keepVolume(ctx, name))
	case err != nil && !errdefs.IsNotFound(err):
		return err
	case v.GetPinned():
		return s.endPin(ctx, name)
	}
	return nil
}
