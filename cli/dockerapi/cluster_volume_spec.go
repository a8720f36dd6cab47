package dockerapi

import (
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func volumeSpecFromDocker(in volume.ClusterVolumeSpec) *modelv1.ClusterVolumeSpec {
	mode, size := valueOr(in.AccessMode, volume.AccessMode{}), valueOr(in.CapacityRange, volume.CapacityRange{})
	mount := valueOr(mode.MountVolume, volume.TypeMount{})
	out := &modelv1.ClusterVolumeSpec{
		RequiredBytes: size.RequiredBytes, LimitBytes: size.LimitBytes,
		Access: &modelv1.VolumeAccess{Scope: modelv1.VolumeAccess_SCOPE_SINGLE, FsType: mount.FsType, MountOptions: mount.MountFlags},
	}
	if mode.Scope == volume.ScopeMultiNode {
		out.Access.Scope = modelv1.VolumeAccess_SCOPE_MULTI
	}
	for _, s := range in.Secrets {
		out.Secrets = append(out.Secrets, &modelv1.VolumeSecret{Key: s.Key, Name: s.Secret})
	}
	for _, t := range valueOr(in.AccessibilityRequirements, volume.TopologyRequirement{}).Requisite {
		out.RequiredTopology = append(out.RequiredTopology, &modelv1.Topology{Segments: t.Segments})
	}
	return out
}

func volumeSpecToDocker(spec *modelv1.ClusterVolumeSpec) volume.ClusterVolumeSpec {
	access := spec.GetAccess()
	out := volume.ClusterVolumeSpec{
		AccessMode: &volume.AccessMode{
			Scope: volume.ScopeSingleNode, Sharing: volume.SharingAll, MountVolume: &volume.TypeMount{FsType: access.GetFsType(), MountFlags: access.GetMountOptions()},
		},
		AccessibilityRequirements: &volume.TopologyRequirement{Requisite: topologiesToDocker(spec.GetRequiredTopology())},
		CapacityRange:             &volume.CapacityRange{RequiredBytes: spec.GetRequiredBytes(), LimitBytes: spec.GetLimitBytes()},
		Availability:              volume.AvailabilityActive,
	}
	if access.GetScope() == modelv1.VolumeAccess_SCOPE_MULTI {
		out.AccessMode.Scope = volume.ScopeMultiNode
	}
	for _, s := range spec.GetSecrets() {
		out.Secrets = append(out.Secrets, volume.Secret{Key: s.GetKey(), Secret: s.GetName()})
	}
	return out
}

func topologiesToDocker(all []*modelv1.Topology) (out []volume.Topology) {
	for _, t := range all {
		out = append(out, volume.Topology{Segments: t.GetSegments()})
	}
	return out
}

// checkVolumeSpec refuses the settings of a request that kept does not have.
func checkVolumeSpec(what string, asked volume.ClusterVolumeSpec, kept *modelv1.ClusterVolumeSpec) error {
	mode, served := valueOr(asked.AccessMode, volume.AccessMode{}), volumeSpecToDocker(kept)
	if mode.BlockVolume != nil { // checkServed ignores an empty object
		return rpc.Refuse(rpc.Errorf(errdefs.ErrNotImplemented, "%s: AccessMode.BlockVolume: not served by this version", what), "use --type mount")
	}
	if mode.Sharing == volume.SharingNone && served.AccessMode.Scope == volume.ScopeSingleNode { // the defaults of the docker command
		served.AccessMode.Sharing = volume.SharingNone
	}
	return checkServed(what, asked, served)
}

var publishStates = map[modelv1.VolumeAttachmentState]volume.PublishState{
	volumespec.Attaching: volume.StatePending, volumespec.Attached: volume.StatePublished, volumespec.Detaching: volume.StatePendingUnpublish,
}

func dockerClusterVolume(view *controlv1.ClusterVolumeView) volume.Volume {
	v, spec := view.GetVolume(), view.GetVolume().GetSpec()
	cluster := &volume.ClusterVolume{ID: idText(v.GetId()), Meta: dockerMeta(v.GetMeta()), Spec: volumeSpecToDocker(spec)}
	if i := v.GetInfo(); i != nil {
		cluster.Info = &volume.Info{
			CapacityBytes: i.GetCapacityBytes(), VolumeContext: i.GetContext(), VolumeID: i.GetHandle(), AccessibleTopology: topologiesToDocker(i.GetTopology()),
		}
	}
	for _, a := range v.GetAttachments() {
		cluster.PublishStatus = append(cluster.PublishStatus, &volume.PublishStatus{
			NodeID: idText(a.GetNode()), State: publishStates[a.GetState()], PublishContext: a.GetContext(),
		})
	}
	return volume.Volume{
		Name: spec.GetName(), Driver: spec.GetDriver(), Scope: "global", Labels: orEmpty(spec.GetLabels()), Options: orEmpty(spec.GetOptions()),
		CreatedAt: cluster.CreatedAt.Format(time.RFC3339), ClusterVolume: cluster,
		Status: map[string]any{"State": view.GetState(), "Fault": view.GetObstacle(), "Next": view.GetNext()},
	}
}

func isVolumeGroup(m *modelv1.Mount) bool {
	return volumespec.IsCluster(m) && strings.HasPrefix(m.GetSource(), "group:")
}
