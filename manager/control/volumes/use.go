package volumes

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// UseVolume pins a copy that a node has under a name. It is a replacement whose source need not be pinned, and can have the name already.
func (s *Server) UseVolume(ctx context.Context, msg *controlv1.UseVolumeRequest) (*controlv1.UseVolumeResponse, error) {
	snap, name := s.snapshot(), msg.GetName()
	r := &replacement{
		Server: s, wording: ofChoice, called: msg, isChoice: true,
		msg: &controlv1.ReplaceVolumesRequest{Sources: map[string]string{name: msg.GetCopy()}, Node: msg.GetNode(), HostsOff: msg.GetHostsOff()},
	}
	var err error
	if r.isAnswered, err = request.IsAnswered(ctx, snap, msg); err != nil {
		return nil, err
	}
	if err := r.resolve(ctx, snap); err != nil {
		return nil, err
	}
	resp, err := r.answer(r.choose(ctx, name))
	if err != nil || resp.GetAwaited() != "" {
		return &controlv1.UseVolumeResponse{Awaited: resp.GetAwaited()}, err
	}
	snap = s.snapshot()
	return &controlv1.UseVolumeResponse{
		Kept: resp.GetKept(), Warnings: slices.Concat(resp.GetWarnings(), ownVolumeWarnings(snap, name), companionWarnings(snap, name)),
		Volume: recordedVolume(snap, snap.VolumeByName(name)),
	}, nil
}

// choose takes the steps that are left, and returns the volumes with the former data.
func (r *replacement) choose(ctx context.Context, name string) (kept []string, err error) {
	source := r.msg.GetSources()[name]
	if backupspec.IsDownload(source) {
		return nil, r.refuse(name, `repeat "ctl volume restore", which completes and verifies it`, "volume %s is the download of a restore, and can lack files", source)
	}
	found := &dispatchv1.ListVolumesResponse{}
	if err := r.askNode(ctx, dispatchv1.StreamKind_STREAM_KIND_LIST_VOLUMES, &dispatchv1.ListVolumesRequest{Names: []string{source}}, found); err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(found.GetVolumes(), func(v *modelv1.NodeVolume) bool { return v.GetName() == source }); i >= 0 {
		r.chosen = sanitizeVolume(found.GetVolumes()[i])
	}
	if snap := r.snapshot(); r.isInUse(snap, name) { // the services may run, but the node must still have the data
		_, err := r.askRename(ctx, r.plan(snap, name), true)
		if err = cmp.Or(err, r.checkServices(snap, name)); err == nil && snap.VolumeByName(name).GetOlder() {
			err = r.accept(ctx, snap.VolumeByName(name))
		}
		return nil, err
	}
	return r.run(ctx)
}

// askNode sends a request to the node of the copy.
func (r *replacement) askNode(ctx context.Context, kind dispatchv1.StreamKind, req, resp proto.Message) error {
	ctx, stop := context.WithTimeout(ctx, moveCallTimeout)
	defer stop()
	err := r.cfg.CallNode(ctx, id.Of(r.node.GetId()), kind, req, resp)
	if errdefs.IsFailedPrecondition(err) {
		return silentNode{err}
	}
	return err
}

// isInUse reports whether the chosen copy is the pinned volume with the name, and nothing waits for an operator to confirm that.
func (r *replacement) isInUse(snap *store.Snapshot, name string) bool {
	v := snap.VolumeByName(name)
	if r.chosen.GetName() != name || !bytes.Equal(v.GetId(), r.chosen.GetId()) || !bytes.Equal(v.GetNode(), r.node.GetId()) {
		return false
	}
	isOpen := v.GetFound() || v.GetRemoving() || snap.UnpinnedAt(name) != 0
	return v.GetUsed() && !isOpen && !store.AwaitsRename(v) && !store.IsMoving(v, snap.Now())
}

// checkChosen returns an error unless the chosen copy has data that can get the name.
func (r *replacement) checkChosen(snap *store.Snapshot, name string) error {
	const list = `"ctl volume ls --size" lists the copies`
	source, node := r.msg.GetSources()[name], display.NodeName(r.node)
	switch pinned := snap.Volume(id.Of(r.chosen.GetId())); {
	case r.chosen == nil:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "volume %s not found on node %s", source, node), list)
	case r.chosen.GetAnonymous() && r.chosen.GetKept() == nil:
		return r.refuse(name, `stop its service first; "ctl volume ls" then lists the copy that the node has kept`, "volume %s is anonymous, and belongs to its task", source)
	case r.chosen.GetUnused() && r.chosen.GetOptions()["device"] == "":
		return r.refuse(name, list, "volume %s on node %s is empty, and no task has used it", source, node)
	case source != name && isMounted(snap, source) && !isPinnedElsewhere(snap, r.node.GetId(), source):
		return r.refuse(name, "remove that service or its mount first; \"ctl volume ls\" names it", "a service mounts volume %s, and would get an empty volume in its place", source)
	case pinned == nil || pinned.GetName() == name:
	case pinned.GetName() != source || !bytes.Equal(pinned.GetNode(), r.node.GetId()):
		return refuseLeftover(snap, source, r.node.GetId(), pinned)
	case store.IsMoving(pinned, snap.Now()):
		return refuseMoving(snap, pinned)
	case pinned.GetRemoving(), store.AwaitsRename(pinned):
		return r.refuse(name, "try again in a minute", "volume %s is being removed or replaced", source)
	}
	return nil
}

// identifyChosen gives the chosen copy an id, unless it has one. It comes after the checks, so that a refused request changes no node.
func (r *replacement) identifyChosen(ctx context.Context) error {
	if r.chosen == nil || len(r.chosen.GetId()) > 0 {
		return nil
	}
	req, resp := &dispatchv1.CreateVolumeRequest{Name: r.chosen.GetName(), Id: id.New().Bytes()}, &dispatchv1.CreateVolumeResponse{}
	if err := r.askNode(ctx, dispatchv1.StreamKind_STREAM_KIND_CREATE_VOLUME, req, resp); err != nil {
		return err
	}
	r.chosen = sanitizeVolume(resp.GetVolume()) // the next check refuses it if the node has had to create it
	return nil
}

// companionWarnings names the volumes that one task writes together with the volume with the name, and which do not match it.
func companionWarnings(snap *store.Snapshot, name string) (warnings []string) {
	v, writer := snap.VolumeByName(name), Writers(snap)[name]
	for _, otherName := range writer.Volumes {
		switch other := snap.VolumeByName(otherName); {
		case !bytes.Equal(other.GetNode(), v.GetNode()):
			warnings = append(warnings, fmt.Sprintf("service %s cannot start while its volume %s is on node %s; choose a copy of that volume too, or move it",
				writer.Service, otherName, volumeNode(snap, other)))
		case other.GetOrigin().GetBackup() != v.GetOrigin().GetBackup():
			warnings = append(warnings, fmt.Sprintf("service %s also has volume %s, which does not come from the same backup; if their files belong together, choose a copy of that volume too",
				writer.Service, otherName))
		}
	}
	return firstOf(warnings)
}
