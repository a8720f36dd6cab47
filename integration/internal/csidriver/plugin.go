package csidriver

import (
	"context"
	"net"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"
)

// A Plugin is the part of the driver that Skep calls.
type Plugin struct {
	// Storage is the gRPC target of the storage.
	Storage string
	// Node and Controller select the services.
	Node, Controller bool
}

// Serve answers calls until ctx ends. The FUSE mounts of the plugin end with it.
func (p Plugin) Serve(ctx context.Context, l net.Listener) error {
	storage, err := grpc.NewClient(p.Storage, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	if err != nil {
		return err
	}
	defer storage.Close()
	r := &relay{storage: storage, fuse: fuseMounts{stop: make(chan struct{})}}
	defer r.fuse.end()
	server := grpc.NewServer(grpc.UnaryInterceptor(r.intercept), grpc.WaitForHandlers(true))
	csi.RegisterIdentityServer(server, identity{})
	if p.Node {
		csi.RegisterNodeServer(server, csi.UnimplementedNodeServer{})
	}
	if p.Controller {
		csi.RegisterControllerServer(server, csi.UnimplementedControllerServer{})
	}
	return serve(ctx, server, l)
}

// A relay passes the calls of a plugin to the storage, and changes the mounts that they ask for.
type relay struct {
	storage *grpc.ClientConn
	fuse    fuseMounts
}

func (r *relay) intercept(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if _, own := info.Server.(identity); own {
		return handler(ctx, req)
	}
	answer := &emptypb.Empty{} // keeps all fields as unknown ones
	var header metadata.MD
	err := r.storage.Invoke(ctx, info.FullMethod, req, answer, grpc.Header(&header))
	if err != nil {
		return nil, err
	}
	switch req := req.(type) {
	case *csi.NodeStageVolumeRequest:
		err = r.stage(ctx, req, header)
	case *csi.NodePublishVolumeRequest:
		err = publish(req)
	case *csi.NodeUnpublishVolumeRequest:
		err = unpublish(req.GetTargetPath())
	case *csi.NodeUnstageVolumeRequest:
		err = unmount(req.GetStagingTargetPath())
	default:
		return answer, nil
	}
	if err != nil {
		return nil, err
	}
	return answer, r.storage.Invoke(metadata.AppendToOutgoingContext(ctx, doneHeader, "1"), info.FullMethod, req, answer)
}

type identity struct {
	csi.UnimplementedIdentityServer
}

func (identity) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: Name, VendorVersion: "1"}, nil
}

func (identity) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

// GetPluginCapabilities describes the whole driver, as CSI requires. So a node plugin also claims a controller service.
func (identity) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	service := func(kind csi.PluginCapability_Service_Type) *csi.PluginCapability {
		return &csi.PluginCapability{Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: kind}}}
	}
	online := &csi.PluginCapability_VolumeExpansion{Type: csi.PluginCapability_VolumeExpansion_ONLINE}
	return &csi.GetPluginCapabilitiesResponse{Capabilities: []*csi.PluginCapability{
		service(csi.PluginCapability_Service_CONTROLLER_SERVICE),
		service(csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS),
		{Type: &csi.PluginCapability_VolumeExpansion_{VolumeExpansion: online}},
	}}, nil
}
