package csi_test

import (
	"context"
	"maps"
	"path"
	"strings"
	"sync"

	csiv1 "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/skep-project/skep/agent/csi"
)

const driver = "disks.example"

// An answer replaces that of the fake driver, unless it returns two nils.
type answer func(ctx context.Context, request any) (any, error)

func fails(code codes.Code, message string) answer {
	return func(context.Context, any) (any, error) { return nil, status.Error(code, message) }
}

func returns(response any) answer {
	return func(context.Context, any) (any, error) { return response, nil }
}

func hangs(ctx context.Context, _ any) (any, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// storage is a driver together with the mount table of its host.
type storage struct {
	mu      sync.Mutex
	answers map[string]answer // by method
	calls   []string          // those for volumes, without "Node" and "Volume"
	mounts  map[string]error  // the result of Probe, by path
	flushed string            // the last mount
	stalled chan struct{}     // Probe waits for it, unless it is nil
}

func (s *storage) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *storage) on(method string, a answer) { s.change(func() { s.answers[method] = a }) }

func (s *storage) server() *grpc.Server {
	server := grpc.NewServer(grpc.UnaryInterceptor(func(ctx context.Context, request any, info *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
		var own answer
		s.change(func() {
			method := path.Base(info.FullMethod)
			if short, ok := strings.CutSuffix(method, "Volume"); ok {
				s.calls = append(s.calls, strings.TrimPrefix(short, "Node"))
			}
			own = s.answers[method]
		})
		if own != nil {
			if response, err := own(ctx, request); response != nil || err != nil {
				return response, err
			}
		}
		return s.serve(request)
	}))
	csiv1.RegisterIdentityServer(server, csiv1.UnimplementedIdentityServer{})
	csiv1.RegisterControllerServer(server, csiv1.UnimplementedControllerServer{})
	csiv1.RegisterNodeServer(server, csiv1.UnimplementedNodeServer{})
	return server
}

func capability(t csiv1.NodeServiceCapability_RPC_Type) *csiv1.NodeServiceCapability {
	return &csiv1.NodeServiceCapability{Type: &csiv1.NodeServiceCapability_Rpc{Rpc: &csiv1.NodeServiceCapability_RPC{Type: t}}}
}

func (s *storage) serve(request any) (response any, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	unmount := func(at string) {
		if err = s.mounts[at]; err == nil { // like many drivers, it fails on a dead mount
			delete(s.mounts, at)
		}
	}
	switch r := request.(type) {
	case *csiv1.GetPluginInfoRequest:
		return &csiv1.GetPluginInfoResponse{Name: driver}, nil
	case *csiv1.NodeGetInfoRequest:
		return &csiv1.NodeGetInfoResponse{NodeId: "host-1", MaxVolumesPerNode: 7}, nil
	case *csiv1.NodeGetCapabilitiesRequest:
		return &csiv1.NodeGetCapabilitiesResponse{Capabilities: []*csiv1.NodeServiceCapability{
			capability(csiv1.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME), capability(csiv1.NodeServiceCapability_RPC_EXPAND_VOLUME),
		}}, nil
	case *csiv1.CreateVolumeRequest:
		return &csiv1.CreateVolumeResponse{Volume: &csiv1.Volume{VolumeId: "id of " + r.GetName()}}, nil
	case *csiv1.NodeStageVolumeRequest:
		if _, mounted := s.mounts[r.GetStagingTargetPath()]; !mounted {
			s.mounts[r.GetStagingTargetPath()] = nil
		}
	case *csiv1.NodePublishVolumeRequest:
		s.mounts[r.GetTargetPath()] = s.mounts[r.GetStagingTargetPath()]
	case *csiv1.NodeUnpublishVolumeRequest:
		unmount(r.GetTargetPath())
	case *csiv1.NodeUnstageVolumeRequest:
		unmount(r.GetStagingTargetPath())
	}
	return &emptypb.Empty{}, err
}

// killMounts is the end of a FUSE process.
func (s *storage) killMounts() {
	s.change(func() {
		for at := range s.mounts {
			s.mounts[at] = csi.ErrDeadMount
		}
	})
}

func (s *storage) Share(string) error { return nil }

func (s *storage) Probe(at string) error {
	s.mu.Lock()
	err, mounted := s.mounts[at]
	stalled := s.stalled
	s.mu.Unlock()
	if stalled != nil {
		<-stalled
	}
	if !mounted {
		return csi.ErrNoMount
	}
	return err
}

func (s *storage) Unmount(dir string) error {
	s.change(func() { maps.DeleteFunc(s.mounts, func(at string, _ error) bool { return strings.HasPrefix(at, dir) }) })
	return nil
}

func (s *storage) Flush(at string) error {
	s.change(func() {
		if _, mounted := s.mounts[at]; mounted {
			s.flushed = at
		}
	})
	return nil
}
