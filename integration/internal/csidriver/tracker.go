package csidriver

import (
	"context"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// A mountTracker is the node service of a storage. A node plugin passes a call to it before it changes a mount, and again when it
// is done. So the storage lists a mount from before it begins until after it ends. The methods run with the lock held.
type mountTracker struct {
	csi.UnimplementedNodeServer
	*Storage
}

func (*mountTracker) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	resp := &csi.NodeGetCapabilitiesResponse{}
	for _, kind := range []csi.NodeServiceCapability_RPC_Type{csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME, csi.NodeServiceCapability_RPC_EXPAND_VOLUME} {
		resp.Capabilities = append(resp.Capabilities, &csi.NodeServiceCapability{
			Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: kind}},
		})
	}
	return resp, nil
}

func (t *mountTracker) NodeGetInfo(ctx context.Context, _ *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	host := t.caller(ctx)
	t.hosts[host] = true
	return &csi.NodeGetInfoResponse{NodeId: host, AccessibleTopology: &csi.Topology{Segments: map[string]string{HostSegment: host}}}, nil
}

func (v *volume) isAttached(host string, publishContext map[string]string) bool {
	return v.attached[host] != "" && v.attached[host] == publishContext[attachmentKey]
}

func (t *mountTracker) NodeStageVolume(ctx context.Context, r *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	v, err := t.find(r.GetVolumeId(), r.GetStagingTargetPath() != "", r.GetVolumeCapability() != nil)
	if err != nil {
		return nil, err
	}
	host := t.caller(ctx)
	if !v.isAttached(host, r.GetPublishContext()) {
		return nil, t.violation("stage on " + host + " without a current attachment")
	}
	m, err := v.stage(host, r.GetStagingTargetPath())
	switch {
	case err != nil:
	case m.path != r.GetStagingTargetPath():
		err = t.violation("stage on " + host + " at a second path")
	case m.device == nil:
	case isDone(ctx):
		err = v.disk.limit(m.device)
	default:
		err = grpc.SetHeader(ctx, metadata.Pairs(deviceHeader, m.device.Name(), serialHeader, m.device.serial))
	}
	return &csi.NodeStageVolumeResponse{}, err
}

// stage returns the mount of a host, and adds a missing one.
func (v *volume) stage(host, path string) (m *mount, err error) {
	if m = v.staged[host]; m != nil {
		return m, nil
	}
	m = &mount{path: path, targets: map[string]bool{}}
	if v.disk != nil {
		if m.device, err = v.disk.connect(); err != nil {
			return nil, err
		}
	}
	v.staged[host] = m
	return m, nil
}

func (t *mountTracker) NodePublishVolume(ctx context.Context, r *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	v, err := t.find(r.GetVolumeId(), r.GetTargetPath() != "", r.GetVolumeCapability() != nil)
	if err != nil {
		return nil, err
	}
	host := t.caller(ctx)
	switch m := v.staged[host]; {
	case !v.isAttached(host, r.GetPublishContext()):
		err = t.violation("publish on " + host + " without a current attachment")
	case m == nil || m.path != r.GetStagingTargetPath():
		err = t.violation("publish on " + host + " before the stage")
	default:
		m.targets[r.GetTargetPath()] = true
	}
	return &csi.NodePublishVolumeResponse{}, err
}

func (t *mountTracker) NodeUnpublishVolume(ctx context.Context, r *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	v, err := t.find(r.GetVolumeId(), r.GetTargetPath() != "")
	if err != nil { // a host can return after the volume was deleted
		return &csi.NodeUnpublishVolumeResponse{}, unlessNotFound(err)
	}
	if m := v.staged[t.caller(ctx)]; m != nil && isDone(ctx) {
		delete(m.targets, r.GetTargetPath())
	}
	return &csi.NodeUnpublishVolumeResponse{}, nil
}

func (t *mountTracker) NodeUnstageVolume(ctx context.Context, r *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	v, err := t.find(r.GetVolumeId(), r.GetStagingTargetPath() != "")
	if err != nil {
		return &csi.NodeUnstageVolumeResponse{}, unlessNotFound(err)
	}
	host := t.caller(ctx)
	switch m := v.staged[host]; {
	case m == nil || m.path != r.GetStagingTargetPath():
	case len(m.targets) > 0:
		err = t.violation("unstage on " + host + " before the unpublish")
	case isDone(ctx):
		if m.device != nil && m.device.isMounted() {
			t.violations = append(t.violations, "unstage on "+host+" while another mount of the volume remains")
		}
		err = v.fence(host)
		delete(v.staged, host)
	}
	return &csi.NodeUnstageVolumeResponse{}, err
}

func (t *mountTracker) NodeExpandVolume(ctx context.Context, r *csi.NodeExpandVolumeRequest) (*csi.NodeExpandVolumeResponse, error) {
	v, err := t.find(r.GetVolumeId(), r.GetVolumePath() != "")
	if err != nil {
		return nil, err
	}
	host := t.caller(ctx)
	switch m, path := v.staged[host], r.GetVolumePath(); {
	case m == nil || m.path != path && !m.targets[path]:
		err = t.violation("expand on " + host + " at a path without the volume")
	case r.GetCapacityRange().GetRequiredBytes() > v.capacity:
		err = t.violation("expand on " + host + " before the controller")
	case m.device != nil:
		v.disk.usable = v.capacity
		err = v.disk.limit(m.device)
	}
	return &csi.NodeExpandVolumeResponse{CapacityBytes: v.capacity}, err
}
