package clustervolumes

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Viewer shows the cluster volumes of one snapshot.
type Viewer struct {
	snap     *store.Snapshot
	services map[string][]string
}

// NewViewer reads the mounts of all services.
func NewViewer(snap *store.Snapshot) Viewer { return Viewer{snap, servicesByVolume(snap)} }

// View returns a volume as the API shows it, without passwords.
func (vw Viewer) View(v *modelv1.ClusterVolume) *controlv1.ClusterVolumeView {
	name := v.GetSpec().GetName()
	view := &controlv1.ClusterVolumeView{Volume: volumespec.VisibleCluster(v), State: stateOf(v), Services: vw.services[name]}
	if vw.snap.IsForTeams() {
		dropStorageDetails(view.GetVolume())
	}
	var holding []*store.Task
	for _, a := range v.GetAttachments() {
		tasks := keepers(vw.snap, v, a)
		view.Holders, holding = append(view.Holders, vw.holder(a, tasks)), append(holding, tasks...)
	}
	if all := Obstacles(vw.snap, v); len(all) > 0 && all[0].IsFault() {
		view.Obstacle, view.Next = rpc.OneLine("it "+all[0].Text, display.MaxText), all[0].Next
	} else if len(holding) > 0 {
		view.Next = freeingStep(vw.snap, name, holding)
	}
	return view
}

// holder names the first display.MaxNames tasks.
func (vw Viewer) holder(a *modelv1.VolumeAttachment, tasks []*store.Task) *controlv1.VolumeHolder {
	node := id.Of(a.GetNode())
	h := &controlv1.VolumeHolder{NodeName: display.NodeNameOf(vw.snap, node), Lost: !lookup.IsReady(vw.snap.Node(node))}
	for _, t := range visible(vw.snap, tasks) {
		if name := display.TaskName(vw.snap, t); len(h.GetTasks()) < display.MaxNames && !slices.Contains(h.GetTasks(), name) {
			h.Tasks = append(h.Tasks, name)
		}
	}
	return h
}

func stateOf(v *modelv1.ClusterVolume) string {
	has := func(state modelv1.VolumeAttachmentState) bool {
		return slices.ContainsFunc(v.GetAttachments(), func(a *modelv1.VolumeAttachment) bool { return a.GetState() == state })
	}
	switch info := v.GetInfo(); {
	case v.GetRemoving():
		return "removing"
	case info == nil:
		return "creating"
	case v.GetUnverified():
		return "unverified"
	case has(volumespec.Detaching):
		return "detaching"
	case has(volumespec.Attaching):
		return "attaching"
	case v.GetSpec().GetRequiredBytes() > info.GetFulfilledBytes(), info.GetNodeExpansion() && has(volumespec.Attached):
		return "growing"
	case has(volumespec.Attached):
		return "attached"
	}
	return "available"
}

// dropStorageDetails removes the names of servers and secrets, which a team does not need for a mount.
func dropStorageDetails(v *modelv1.ClusterVolume) {
	v.Spec.Options, v.Spec.Secrets, v.Spec.Handle = nil, nil, ""
	if v.GetFault() != "" {
		v.Fault = hiddenFault
	}
	if access := v.GetSpec().GetAccess(); access != nil {
		access.MountOptions = nil
	}
	if info := v.GetInfo(); info != nil {
		info.Handle, info.Context = "", nil
	}
	for _, a := range v.GetAttachments() {
		a.DriverNodeId, a.Context = "", nil
	}
}
