package virtualtime

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
)

const diskDriver = "disks.example.com"

// A diskArray is a storage system with one disk. It fails the test if a second host gets the disk.
type diskArray struct {
	t *testing.T

	mu       sync.Mutex // guards the fields below
	attached string     // the name of a host
	mounts   map[string]bool
	// cutOff counts the detaches of a host that had a mount.
	cutOff int
}

func (a *diskArray) locked(fn func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	fn()
}

// serve gives a host the socket of a plugin with both roles.
func (a *diskArray) serve(h *host) {
	p, server, socket := &diskPlugin{array: a, host: h.name}, grpc.NewServer(), bufconn.Listen(1<<16)
	csi.RegisterIdentityServer(server, p)
	csi.RegisterControllerServer(server, p)
	csi.RegisterNodeServer(server, p)
	h.plugin.Store(socket)
	go server.Serve(socket)
	a.t.Cleanup(server.Stop)
}

// DialPlugin reaches the host's plugin while the container of the task runs.
func (r *leftoverRuntime) DialPlugin(ctx context.Context, task id.ID) (net.Conn, error) {
	all, err := r.List(ctx)
	if !slices.ContainsFunc(all, func(c exec.Container) bool { return c.Task == task && c.Running }) {
		return nil, errors.Join(err, errors.New("the plugin does not run"))
	}
	return r.host.plugin.Load().DialContext(ctx)
}

type diskPlugin struct {
	csi.UnimplementedIdentityServer
	csi.UnimplementedControllerServer
	csi.UnimplementedNodeServer
	array *diskArray
	host  string
}

func (*diskPlugin) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

func (*diskPlugin) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: diskDriver}, nil
}

func (*diskPlugin) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	service := &csi.PluginCapability_Service{Type: csi.PluginCapability_Service_CONTROLLER_SERVICE}
	return &csi.GetPluginCapabilitiesResponse{Capabilities: []*csi.PluginCapability{{Type: &csi.PluginCapability_Service_{Service: service}}}}, nil
}

func (*diskPlugin) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	can := func(method csi.ControllerServiceCapability_RPC_Type) *csi.ControllerServiceCapability {
		return &csi.ControllerServiceCapability{Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: method}}}
	}
	return &csi.ControllerGetCapabilitiesResponse{Capabilities: []*csi.ControllerServiceCapability{
		can(csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME), can(csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME),
	}}, nil
}

func (*diskPlugin) CreateVolume(_ context.Context, r *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	return &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: r.GetName()}}, nil
}

func (p *diskPlugin) ControllerPublishVolume(_ context.Context, r *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	a, to := p.array, r.GetNodeId()
	a.locked(func() {
		if a.attached != to && (a.attached != "" || a.mounts[to]) {
			a.t.Errorf("%s gets the disk while it is attached to %q and mounted on %v", to, a.attached, a.mounts)
		}
		a.attached = to
	})
	return &csi.ControllerPublishVolumeResponse{}, nil
}

func (p *diskPlugin) ControllerUnpublishVolume(_ context.Context, r *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	a, from := p.array, r.GetNodeId()
	a.locked(func() {
		if a.attached != from {
			return
		}
		if a.attached = ""; a.mounts[from] {
			a.cutOff++
		}
	})
	return &csi.ControllerUnpublishVolumeResponse{}, nil
}

func (*diskPlugin) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	return &csi.NodeGetCapabilitiesResponse{}, nil
}

func (p *diskPlugin) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: p.host}, nil
}

func (p *diskPlugin) NodePublishVolume(context.Context, *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	a := p.array
	a.locked(func() {
		if a.mounts[p.host] = true; a.attached != p.host {
			a.t.Errorf("%s mounts the disk while it is attached to %q", p.host, a.attached)
		}
	})
	return &csi.NodePublishVolumeResponse{}, nil
}

func (p *diskPlugin) NodeUnpublishVolume(context.Context, *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	p.array.locked(func() { delete(p.array.mounts, p.host) })
	return &csi.NodeUnpublishVolumeResponse{}, nil
}
