package volumes

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// removalTime is how long the managers leave the removal of a pinned volume to the request that began it. After it, the
// leader asks the node for the result.
const removalTime = 30 * time.Second

// KeepVolumes corrects the records of pinned volumes that no request will change. The leader calls it.
func (s *Server) KeepVolumes(ctx context.Context) error {
	return errors.Join(s.mergeVolumeCopies(ctx), s.endVolumeRemovals(ctx), s.finishReplacements(ctx), s.decideOlderPins(ctx))
}

// endVolumeRemovals ends removals of pinned volumes whose requests were interrupted, for example by the loss of the leader.
// If the node has deleted the data, the pin ends. Otherwise tasks can use the volume again. If the node does not answer,
// the volume stays as it is until a later call.
//
// It never deletes data. The operator has got an error and may want to keep the volume, and the mark can be old: from a
// backup, or from a version that kept it after a refusal.
func (s *Server) endVolumeRemovals(ctx context.Context) error {
	snap := s.snapshot()
	var due []*modelv1.Volume
	for v := range snap.Volumes() {
		if v.GetRemoving() && lookup.IsReady(snap.Node(id.Of(v.GetNode()))) && snap.Now().UnixNano()-v.GetMeta().GetUpdatedAt() >= int64(removalTime) {
			due = append(due, v)
		}
	}
	errs := make([]error, len(due))
	var asked sync.WaitGroup
	for i, v := range due {
		asked.Go(func() { errs[i] = s.endVolumeRemoval(ctx, v) })
	}
	asked.Wait()
	return errors.Join(errs...)
}

// endVolumeRemoval asks the node of v for the data and records the answer, unless another request has changed v meanwhile.
func (s *Server) endVolumeRemoval(ctx context.Context, v *modelv1.Volume) error {
	exists, answered := s.nodeHasData(ctx, v)
	if !answered {
		return nil
	}
	_, err := s.cfg.DB.Update(ctx, nil, func(tx *store.Tx) error {
		switch {
		case tx.Volume(id.Of(v.GetId())).GetMeta().GetVersion() != v.GetMeta().GetVersion():
			return nil
		case !exists:
			return tx.Delete(store.KindVolume, v.GetId())
		}
		kept := proto.CloneOf(v)
		kept.Removing = false
		return tx.PutVolume(kept)
	})
	return err
}

// nodeHasData asks the node of a pinned volume whether it has the data.
func (s *Server) nodeHasData(ctx context.Context, v *modelv1.Volume) (exists, answered bool) {
	ctx, stop := context.WithTimeout(ctx, volumeTimeout)
	defer stop()
	req, resp := &dispatchv1.ListVolumesRequest{Names: []string{v.GetName()}}, &dispatchv1.ListVolumesResponse{}
	err := s.cfg.CallNode(ctx, id.Of(v.GetNode()), dispatchv1.StreamKind_STREAM_KIND_LIST_VOLUMES, req, resp)
	return slices.ContainsFunc(resp.GetVolumes(), func(found *modelv1.NodeVolume) bool {
		return bytes.Equal(found.GetId(), v.GetId()) || !v.GetUsed() && len(found.GetId()) == 0 // the first task writes the id
	}), err == nil
}

// deleteVolume deletes a volume that no task uses on its node, and then the record of a pinned one.
func (s *Server) deleteVolume(ctx context.Context, snap *store.Snapshot, v *controlv1.VolumeView) error {
	name := v.GetVolume().GetName()
	ended := slices.DeleteFunc(slices.Clone(v.GetVolume().GetTasks()), func(task []byte) bool { return isLive(snap, task) })
	req := &dispatchv1.RemoveVolumeRequest{Name: name, Ended: ended, Copy: v.GetVolume().GetCopy()}
	err := s.cfg.CallNode(ctx, id.Of(v.GetNode()), dispatchv1.StreamKind_STREAM_KIND_REMOVE_VOLUME, req, &dispatchv1.RemoveVolumeResponse{})
	switch {
	case errdefs.IsFailedPrecondition(err) && v.GetPinned(): // the node has refused, or is down
		return errors.Join(err, s.keepVolume(ctx, name))
	case err != nil && !errdefs.IsNotFound(err):
		return err
	case v.GetPinned():
		return s.endPin(ctx, v)
	}
	return nil
}
