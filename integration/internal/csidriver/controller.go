package csidriver

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	defaultCapacity = 1 << 30
	// attachmentKey is the key of the publish context with the id of the attachment.
	attachmentKey = "attachment"
)

// A controller is the controller service of a storage. Its methods run with the lock held.
type controller struct {
	csi.UnimplementedControllerServer
	*Storage
}

func (*controller) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	resp := &csi.ControllerGetCapabilitiesResponse{}
	for _, kind := range []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME,
		csi.ControllerServiceCapability_RPC_EXPAND_VOLUME,
	} {
		resp.Capabilities = append(resp.Capabilities, &csi.ControllerServiceCapability{
			Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: kind}},
		})
	}
	return resp, nil
}

func isShared(c *csi.VolumeCapability) bool {
	return c.GetAccessMode().GetMode() == csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
}

// supports reports whether the store that the options select has all the capabilities.
func supports(options map[string]string, all []*csi.VolumeCapability) bool {
	return !slices.ContainsFunc(all, func(c *csi.VolumeCapability) bool {
		fitsDisk := !isShared(c) && cmp.Or(c.GetMount().GetFsType(), "ext4") == "ext4"
		return c.GetMount() == nil || options[filerOption] == "" && !fitsDisk
	})
}

func capacityFor(r *csi.CapacityRange) (int64, error) {
	capacity := cmp.Or(r.GetRequiredBytes(), r.GetLimitBytes(), defaultCapacity)
	if capacity < 0 || capacity > maxCapacity {
		return 0, status.Errorf(codes.OutOfRange, "a volume has at most %d GiB", maxCapacity>>30)
	}
	return capacity, nil
}

func (c *controller) CreateVolume(ctx context.Context, r *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	if r.GetName() == "" || len(r.GetVolumeCapabilities()) == 0 {
		return nil, errIncomplete
	}
	if !supports(r.GetParameters(), r.GetVolumeCapabilities()) {
		return nil, status.Error(codes.InvalidArgument, "a disk has ext4, and one host at a time mounts it")
	}
	capacity, err := capacityFor(r.GetCapacityRange())
	if err != nil {
		return nil, err
	}
	handle := fmt.Sprintf("vol-%.8x", sha256.Sum256([]byte(r.GetName())))
	v := c.volumes[handle]
	if v == nil {
		v = &volume{
			handle: handle, options: r.GetParameters(), capacity: capacity, topology: r.GetAccessibilityRequirements().GetRequisite(),
			attached: map[string]string{}, staged: map[string]*mount{},
		}
		if v.options[filerOption] == "" {
			if v.disk, err = createDisk(ctx, filepath.Join(c.dir, handle), capacity); err != nil {
				return nil, err
			}
		}
		c.volumes[handle] = v
	}
	if v.capacity != capacity {
		return nil, status.Errorf(codes.AlreadyExists, "the volume has %d bytes", v.capacity)
	}
	return &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: handle, CapacityBytes: capacity, VolumeContext: v.options, AccessibleTopology: v.topology}}, nil
}

// DeleteVolume leaves the files of SeaweedFS to the end of its server.
func (c *controller) DeleteVolume(_ context.Context, r *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	v, err := c.find(r.GetVolumeId())
	if err != nil {
		return &csi.DeleteVolumeResponse{}, unlessNotFound(err)
	}
	if len(v.attached) > 0 {
		return nil, c.violation("delete a volume that is attached")
	}
	delete(c.volumes, v.handle)
	if v.disk != nil {
		err = os.Remove(v.disk.path)
	}
	return &csi.DeleteVolumeResponse{}, err
}

func unlessNotFound(err error) error {
	if status.Code(err) == codes.NotFound {
		return nil
	}
	return err
}

func (c *controller) ValidateVolumeCapabilities(_ context.Context, r *csi.ValidateVolumeCapabilitiesRequest) (*csi.ValidateVolumeCapabilitiesResponse, error) {
	v, err := c.find(r.GetVolumeId(), len(r.GetVolumeCapabilities()) > 0)
	resp := &csi.ValidateVolumeCapabilitiesResponse{}
	if err == nil && supports(v.options, r.GetVolumeCapabilities()) {
		resp.Confirmed = &csi.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeContext: r.GetVolumeContext(), VolumeCapabilities: r.GetVolumeCapabilities()}
	}
	return resp, err
}

func (c *controller) ControllerPublishVolume(_ context.Context, r *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	host := r.GetNodeId()
	v, err := c.find(r.GetVolumeId(), host != "", r.GetVolumeCapability() != nil)
	if err != nil {
		return nil, err
	}
	shared := v.disk == nil && isShared(r.GetVolumeCapability())
	switch {
	case !c.hosts[host]:
		return nil, status.Errorf(codes.NotFound, "there is no node %s", host)
	case v.attached[host] != "":
	case len(v.attached) > 0 && !shared:
		return nil, c.violation("attach to " + host + " as a second host")
	case v.staged[host] != nil:
		return nil, c.violation("attach to " + host + ", which has a stale mount")
	case !v.isAccessibleFrom(host):
		return nil, c.violation("attach to " + host + ", which is outside the topology")
	default:
		v.attached[host] = rand.Text()
	}
	return &csi.ControllerPublishVolumeResponse{PublishContext: map[string]string{attachmentKey: v.attached[host]}}, nil
}

func (v *volume) isAccessibleFrom(host string) bool {
	return len(v.topology) == 0 || slices.ContainsFunc(v.topology, func(t *csi.Topology) bool { return t.GetSegments()[HostSegment] == host })
}

func (c *controller) ControllerUnpublishVolume(_ context.Context, r *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	v, err := c.find(r.GetVolumeId())
	if err != nil {
		return &csi.ControllerUnpublishVolumeResponse{}, unlessNotFound(err)
	}
	for host := range v.attached {
		if host != cmp.Or(r.GetNodeId(), host) {
			continue
		}
		if v.staged[host] != nil {
			c.violations = append(c.violations, ForcedDetach(host))
		}
		if err := v.fence(host); err != nil {
			return nil, err
		}
		delete(v.attached, host)
	}
	return &csi.ControllerUnpublishVolumeResponse{}, nil
}

func (c *controller) ControllerExpandVolume(_ context.Context, r *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	v, err := c.find(r.GetVolumeId(), r.GetCapacityRange() != nil)
	if err != nil {
		return nil, err
	}
	capacity, err := capacityFor(r.GetCapacityRange())
	if err != nil {
		return nil, err
	}
	v.capacity = max(v.capacity, capacity)
	return &csi.ControllerExpandVolumeResponse{CapacityBytes: v.capacity, NodeExpansionRequired: v.disk != nil}, nil
}
