package faketest

import (
	"cmp"
	"context"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// AddClusterVolume adds a cluster volume of 1 GiB that its driver has created.
func (s *Swarm) AddClusterVolume(name string) *controlv1.ClusterVolumeView {
	v := &controlv1.ClusterVolumeView{State: "available", Volume: &modelv1.ClusterVolume{
		Meta: &modelv1.Meta{Version: 1, CreatedAt: Epoch.UnixNano()}, Id: ID("volume " + name),
		Spec: &modelv1.ClusterVolumeSpec{Name: name, Driver: "disks.example.com"}, Info: &modelv1.ClusterVolumeInfo{Handle: "disk-" + name, CapacityBytes: 1 << 30},
	}}
	s.ClusterVolumes = append(s.ClusterVolumes, v)
	return v
}

// AddHeldVolume adds a cluster volume that the task db.1 holds on the lost node dev02.
func (s *Swarm) AddHeldVolume(name string) *controlv1.ClusterVolumeView {
	v := s.AddClusterVolume(name)
	v.Volume.Attachments = []*modelv1.VolumeAttachment{{Node: ID("dev02"), State: volumespec.Attached}}
	v.State, v.Services, v.Holders = "attached", []string{"db"}, []*controlv1.VolumeHolder{{NodeName: "dev02", Lost: true, Tasks: []string{"db.1"}}}
	v.Obstacle, v.Next = "dev02 is down", "ctl volume detach "+name
	return v
}

// withClusterVolume records a call and runs do with the lock. It returns a copy of the volume after that.
func (s *Swarm) withClusterVolume(method, ref string, do func(*controlv1.ClusterVolumeView)) (*controlv1.ClusterVolumeView, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall(method); err != nil {
		return nil, err
	}
	for _, v := range s.ClusterVolumes {
		if ref == v.GetVolume().GetSpec().GetName() || ref == formatter.ID(v.GetVolume().GetId()) {
			do(v)
			return proto.CloneOf(v), nil
		}
	}
	return nil, rpc.Errorf(errdefs.ErrNotFound, "volume %s not found among the cluster volumes", ref)
}

// GetClusterVolume implements the Control service. Each call is also one call of the driver, see DriverFaults.
func (s *Swarm) GetClusterVolume(_ context.Context, q *controlv1.GetClusterVolumeRequest) (*controlv1.GetClusterVolumeResponse, error) {
	v, err := s.withClusterVolume("GetClusterVolume", q.GetRef(), s.callDriver)
	return &controlv1.GetClusterVolumeResponse{Volume: v}, err
}

func (s *Swarm) callDriver(view *controlv1.ClusterVolumeView) {
	switch v := view.GetVolume(); {
	case len(s.DriverFaults) > 0:
		view.Obstacle, view.Next, s.DriverFaults = s.DriverFaults[0], "ctl service logs disks", s.DriverFaults[1:]
	case v.GetRemoving():
		s.dropClusterVolume(view)
	case len(view.GetServices()) == 0 && len(view.GetHolders()) > 0 && !view.GetHolders()[0].GetLost():
		view.Holders = view.Holders[1:]
	default:
		v.Info = cmp.Or(v.GetInfo(), &modelv1.ClusterVolumeInfo{Handle: "disk-" + v.GetSpec().GetName()})
		v.Info.FulfilledBytes = v.GetSpec().GetRequiredBytes()
		v.Attachments = slices.DeleteFunc(v.Attachments, (*modelv1.VolumeAttachment).GetHostOff)
	}
}

func (s *Swarm) dropClusterVolume(v *controlv1.ClusterVolumeView) {
	s.ClusterVolumes = slices.DeleteFunc(s.ClusterVolumes, func(o *controlv1.ClusterVolumeView) bool { return o == v })
}

// CreateClusterVolume implements the Control service.
func (s *Swarm) CreateClusterVolume(_ context.Context, q *controlv1.CreateClusterVolumeRequest) (*controlv1.CreateClusterVolumeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := cmp.Or(s.recordCall("CreateClusterVolume"), volumespec.ValidateCluster(q.GetSpec())); err != nil {
		return nil, err
	}
	v := s.AddClusterVolume(q.GetSpec().GetName())
	v.Volume.Spec, v.Volume.Info = q.GetSpec(), nil
	return &controlv1.CreateClusterVolumeResponse{Volume: proto.CloneOf(v)}, nil
}

// ListClusterVolumes implements the Control service. It ignores the filter.
func (s *Swarm) ListClusterVolumes(context.Context, *controlv1.ListClusterVolumesRequest) (*controlv1.ListClusterVolumesResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return proto.CloneOf(&controlv1.ListClusterVolumesResponse{Volumes: s.ClusterVolumes}), s.recordCall("ListClusterVolumes")
}

// UpdateClusterVolume implements the Control service. Secrets replace all former ones.
func (s *Swarm) UpdateClusterVolume(_ context.Context, q *controlv1.UpdateClusterVolumeRequest) (*controlv1.UpdateClusterVolumeResponse, error) {
	v, err := s.withClusterVolume("UpdateClusterVolume", q.GetRef(), func(v *controlv1.ClusterVolumeView) {
		spec := v.GetVolume().GetSpec()
		spec.RequiredBytes, spec.Failover = *cmp.Or(q.RequiredBytes, &spec.RequiredBytes), *cmp.Or(q.Failover, &spec.Failover)
		if len(q.GetSecrets()) > 0 {
			spec.Secrets = q.GetSecrets()
		}
	})
	return &controlv1.UpdateClusterVolumeResponse{Volume: v}, err
}

// RemoveClusterVolume implements the Control service. It also removes a volume that is in use.
func (s *Swarm) RemoveClusterVolume(_ context.Context, q *controlv1.RemoveClusterVolumeRequest) (*controlv1.RemoveClusterVolumeResponse, error) {
	_, err := s.withClusterVolume("RemoveClusterVolume", q.GetRef(), func(v *controlv1.ClusterVolumeView) {
		if v.Volume.Removing = !q.GetKeepData(); q.GetKeepData() {
			s.dropClusterVolume(v)
		}
	})
	return &controlv1.RemoveClusterVolumeResponse{}, err
}

// DetachClusterVolume implements the Control service, without force.
func (s *Swarm) DetachClusterVolume(_ context.Context, q *controlv1.DetachClusterVolumeRequest) (*controlv1.DetachClusterVolumeResponse, error) {
	resp := &controlv1.DetachClusterVolumeResponse{}
	_, err := s.withClusterVolume("DetachClusterVolume", q.GetRef(), func(v *controlv1.ClusterVolumeView) {
		for i, a := range v.GetVolume().GetAttachments() {
			if h := v.GetHolders()[i]; h.GetLost() {
				resp.Hosts = append(resp.Hosts, h.GetNodeName())
				a.HostOff = !q.GetDryRun() && slices.Contains(q.GetHostsOff(), h.GetNodeName())
			}
		}
	})
	return resp, err
}
