package faketest

import (
	"context"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// AddVolume adds a volume of the node with the given number, which services use.
func (s *Swarm) AddVolume(node int, name string, size int64, services ...string) *controlv1.VolumeView {
	n := s.Nodes[node]
	v := &controlv1.VolumeView{
		Volume: &modelv1.NodeVolume{Name: name, CreatedAt: Epoch.UnixNano(), Path: "/var/lib/skep/volumes/" + name + "/_data", Size: size},
		Node:   n.GetNode().GetId(), NodeName: n.GetNode().GetDescription().GetHostname(), Services: services,
	}
	s.Volumes = append(s.Volumes, v)
	return v
}

func (s *Swarm) volume(ref string) (*controlv1.VolumeView, error) {
	return find("volume", s.Volumes, ref, func(v *controlv1.VolumeView) []string {
		name := v.GetVolume().GetName()
		return []string{name, v.GetNodeName() + "/" + name, formatter.ID(v.GetNode()) + "/" + name, formatter.ShortID(v.GetNode()) + "/" + name}
	})
}

// CreateVolume implements the Control service. It always uses the first node.
func (s *Swarm) CreateVolume(_ context.Context, q *controlv1.CreateVolumeRequest) (*controlv1.CreateVolumeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("CreateVolume"); err != nil {
		return nil, err
	}
	v := s.AddVolume(0, q.GetName(), 0)
	v.Volume.Labels, v.Volume.Options, v.Pinned = q.GetLabels(), q.GetOptions(), q.GetOptions()["pin"] == "true"
	return &controlv1.CreateVolumeResponse{Volume: v}, nil
}

// ListVolumes implements the Control service. Of the filter, it applies only the names of nodes.
func (s *Swarm) ListVolumes(_ context.Context, q *controlv1.ListVolumesRequest) (*controlv1.ListVolumesResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	nodes := q.GetFilter().GetNodes()
	volumes := slices.DeleteFunc(slices.Clone(s.Volumes), func(v *controlv1.VolumeView) bool { return len(nodes) > 0 && !slices.Contains(nodes, v.GetNodeName()) })
	return &controlv1.ListVolumesResponse{Volumes: volumes, Warnings: s.VolumeWarnings}, s.recordCall("ListVolumes")
}

// GetVolume implements the Control service.
func (s *Swarm) GetVolume(ctx context.Context, q *controlv1.GetVolumeRequest) (*controlv1.GetVolumeResponse, error) {
	if s.AskNode != nil {
		s.AskNode(ctx)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("GetVolume"); err != nil {
		return nil, err
	}
	v, err := s.volume(q.GetRef())
	return &controlv1.GetVolumeResponse{Volume: v}, err
}

// RemoveVolume implements the Control service.
func (s *Swarm) RemoveVolume(_ context.Context, q *controlv1.RemoveVolumeRequest) (*controlv1.RemoveVolumeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("RemoveVolume"); err != nil {
		return nil, err
	}
	v, err := s.volume(q.GetRef())
	if err != nil {
		return nil, err
	}
	if len(v.GetServices()) > 0 {
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s is in use by service %s", v.GetVolume().GetName(), v.GetServices()[0])
	}
	s.Volumes = slices.DeleteFunc(s.Volumes, func(o *controlv1.VolumeView) bool { return o == v })
	return &controlv1.RemoveVolumeResponse{}, nil
}

// MoveVolume implements the Control service. It needs two requests, after one for each service with the volume, which then has stopped.
func (s *Swarm) MoveVolume(_ context.Context, q *controlv1.MoveVolumeRequest) (*controlv1.MoveVolumeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("MoveVolume"); err != nil {
		return nil, err
	}
	v, err := s.volume(q.GetRef())
	if err != nil {
		return nil, err
	}
	if len(v.GetServices()) > 0 {
		awaited := "the task of service " + v.GetServices()[0] + " to stop"
		v.Services = v.GetServices()[1:]
		return &controlv1.MoveVolumeResponse{Warnings: []string{awaited}}, nil
	}
	if v.GetNodeName() != q.GetNode() {
		v.NodeName = q.GetNode()
		return &controlv1.MoveVolumeResponse{Copied: 1 << 20}, nil
	}
	return &controlv1.MoveVolumeResponse{Done: true, Copied: 2 << 20, Warnings: []string{"the old data is still there"}}, nil
}

// UseVolume implements the Control service. It waits once for each service with the former volume, which must be on another node.
func (s *Swarm) UseVolume(_ context.Context, q *controlv1.UseVolumeRequest) (*controlv1.UseVolumeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("UseVolume"); err != nil {
		return nil, err
	}
	v, err := s.volume(q.GetNode() + "/" + q.GetCopy())
	if err != nil {
		return nil, err
	}
	resp := &controlv1.UseVolumeResponse{Volume: v}
	for _, former := range s.Volumes {
		switch {
		case former == v || !former.GetPinned() || former.GetVolume().GetName() != q.GetName():
			continue
		case former.GetFault() != "" && !slices.Contains(q.GetHostsOff(), former.GetNodeName()):
			return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s does not answer", former.GetNodeName())
		case len(former.GetServices()) > 0:
			awaited := "the task of service " + former.GetServices()[0] + " to stop"
			former.Services = former.GetServices()[1:]
			return &controlv1.UseVolumeResponse{Awaited: awaited}, nil
		}
		former.Pinned = false
		resp.Kept, resp.Warnings = []string{former.GetNodeName() + "/" + q.GetName()}, []string{"its service has 0 replicas"}
	}
	v.Volume.Name, v.Pinned = q.GetName(), true
	return resp, nil
}

// UnpinVolume implements the Control service.
func (s *Swarm) UnpinVolume(_ context.Context, q *controlv1.UnpinVolumeRequest) (*controlv1.UnpinVolumeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("UnpinVolume"); err != nil {
		return nil, err
	}
	v, err := s.volume(q.GetRef())
	if err != nil {
		return nil, err
	}
	v.Pinned = false
	return &controlv1.UnpinVolumeResponse{Warnings: []string{"volume " + q.GetRef() + ": its data stays on node " + v.GetNodeName()}}, nil
}
