package volumes

import (
	"context"
	"maps"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checkChangedOptions has the agents check the volume options that next sets or changes. A volume that exists
// keeps its options, so a task could otherwise get other data than its service describes. Unchanged options stay as
// they are: tasks of services that older versions created must still start. The caller owns next.
func checkChangedOptions(next, running *modelv1.TaskTemplate) {
	for _, m := range next.GetContainer().GetMounts() {
		m.CheckOptions = featurelevel.IsVolume(m) && m.GetSource() != "" && len(volumespec.DriverOptions(m)) > 0
		for _, old := range running.GetContainer().GetMounts() {
			if old.GetSource() == m.GetSource() && maps.Equal(volumespec.DriverOptions(old), volumespec.DriverOptions(m)) {
				m.CheckOptions = old.GetCheckOptions()
			}
		}
	}
}

// newOptions returns the mounts of next whose volume options are new or changed. It leaves out those with
// placeholders, which only agents can compare.
func newOptions(next, running *modelv1.TaskTemplate) (mounts []*modelv1.Mount) {
	for _, m := range next.GetContainer().GetMounts() {
		want := visibleOptions(m)
		if !featurelevel.IsVolume(m) || m.GetSource() == "" || len(want) == 0 || maps.Equal(want, visibleOptions(mountOf(running, m))) {
			continue
		}
		if !servicespec.HasPlaceholders(m.GetSource()) && !slices.ContainsFunc(slices.Collect(maps.Values(want)), servicespec.HasPlaceholders) {
			mounts = append(mounts, m)
		}
	}
	return mounts
}

// visibleOptions returns the options of a mount as the list of volumes would show them.
func visibleOptions(m *modelv1.Mount) map[string]string {
	return sanitizeVolume(&modelv1.NodeVolume{Options: volumespec.VisibleOptions(volumespec.DriverOptions(m))}).GetOptions()
}

// CheckOptions returns an error if next gives a service other options for a volume than its data has. An
// update would stop a task for a successor that its node rejects. It asks the nodes of the service's tasks and of
// pinned volumes; the other nodes, and those that do not answer, check the options when they get a task.
func (s *Server) CheckOptions(ctx context.Context, snap *store.Snapshot, svc *modelv1.Service, next *modelv1.TaskTemplate) error {
	running := snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate()
	mounts := newOptions(next, running)
	if len(mounts) == 0 || s.cfg.CallNode == nil {
		return nil
	}
	req, asked := &dispatchv1.ListVolumesRequest{}, make(map[id.ID]bool)
	for _, m := range mounts {
		req.Names, asked[id.Of(snap.VolumeByName(m.GetSource()).GetNode())] = append(req.Names, m.GetSource()), true
	}
	for t := range snap.TasksByService(id.Of(svc.GetId())) {
		asked[t.Node] = true
	}
	nodes := slices.DeleteFunc(slices.Collect(snap.Nodes()), func(n *modelv1.Node) bool { return !asked[id.Of(n.GetId())] })
	found, _ := s.volumesOf(ctx, snap, nodes[:min(len(nodes), volumeNodes)], req)
	return refuseOtherOptions(svc.GetSpec().GetName(), mounts, found)
}

// refuseOtherOptions returns an error if a service would get one of the volumes in found, and its mount has other options.
func refuseOtherOptions(service string, mounts []*modelv1.Mount, found []*controlv1.VolumeView) error {
	for _, m := range mounts {
		for _, v := range found {
			name, have, want := v.GetVolume().GetName(), v.GetVolume().GetOptions(), visibleOptions(m)
			concerned := name == m.GetSource() && v.GetVolume().GetPath() != "" && (v.GetPinned() || slices.Contains(v.GetServices(), service))
			if concerned && !v.GetVolume().GetUnused() && !maps.Equal(have, want) {
				return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s: volume %s exists on node %s with %s, and the service would have %s",
					service, name, v.GetNodeName(), volumespec.DifferingOptions(have, want), volumespec.DifferingOptions(want, have)),
					"keep the options, or use another name for the volume; or remove its services and then the volume with its data: ctl volume rm "+nodeRef(v)+"/"+name)
			}
		}
	}
	return nil
}
