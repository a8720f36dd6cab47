package faketest

import (
	"context"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/rpc"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func matchesID(digits []string, id []byte) bool {
	return len(digits) == 0 || slices.Contains(digits, formatter.ID(id))
}

func matchesPrefix(prefixes []string, id []byte) bool {
	return len(prefixes) == 0 || slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(formatter.ID(id), p) })
}

// Info implements the Local service.
func (s *Swarm) Info(context.Context, *localv1.InfoRequest) (*localv1.InfoResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Daemon, s.recordCall("Info")
}

// Init implements the Local service.
func (s *Swarm) Init(_ context.Context, q *localv1.InitRequest) (*localv1.InitResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Daemon.GetState() == localv1.State_STATE_ACTIVE && !q.GetForceNewCluster() {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "this node is already part of a swarm"),
			`"ctl swarm leave" takes it out`)
	}
	return &localv1.InitResponse{Node: ID("dev01"), WorkerToken: WorkerToken, Address: "192.0.2.1:2377"}, s.recordCall("Init")
}

// Join implements the Local service.
func (s *Swarm) Join(_ context.Context, q *localv1.JoinRequest) (*localv1.JoinResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("Join"); err != nil {
		return nil, err
	}
	switch q.GetToken() {
	case WorkerToken:
		return &localv1.JoinResponse{Node: ID("new"), Role: modelv1.Role_ROLE_WORKER}, nil
	case ManagerToken:
		return &localv1.JoinResponse{Node: ID("new"), Role: modelv1.Role_ROLE_MANAGER}, nil
	}
	return nil, rpc.Errorf(errdefs.ErrPermissionDenied, "join: the swarm does not know this token")
}

// Leave implements the Local service.
func (s *Swarm) Leave(_ context.Context, q *localv1.LeaveRequest) (*localv1.LeaveResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Daemon.GetRole() == modelv1.Role_ROLE_MANAGER && !q.GetForce() {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "this node is a manager"), `demote it first, or use --force`)
	}
	return &localv1.LeaveResponse{}, s.recordCall("Leave")
}

// PruneContainers implements the Local service.
func (s *Swarm) PruneContainers(_ context.Context, q *localv1.PruneContainersRequest) (*localv1.PruneContainersResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := &localv1.PruneContainersResponse{Containers: s.Leftovers}
	if !q.GetDryRun() {
		s.Leftovers = nil
	}
	return out, s.recordCall("PruneContainers")
}

// CheckNetwork implements the Local service. It returns NetworkCheck.
func (s *Swarm) CheckNetwork(_ context.Context, q *localv1.CheckNetworkRequest) (*localv1.CheckNetworkResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.NetworkCheck, s.recordCall(strings.TrimSpace("CheckNetwork " + q.GetFrom() + " " + q.GetTo()))
}

// ListImages implements the Local service.
func (s *Swarm) ListImages(context.Context, *localv1.ListImagesRequest) (*localv1.ListImagesResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &localv1.ListImagesResponse{Images: s.Images}, s.recordCall("ListImages")
}

// PruneImages implements the Local service.
func (s *Swarm) PruneImages(_ context.Context, q *localv1.PruneImagesRequest) (*localv1.PruneImagesResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	out, left := &localv1.PruneImagesResponse{}, []*localv1.Image{}
	for _, img := range s.Images {
		if img.GetUse() == localv1.ImageUse_IMAGE_USE_NONE || q.GetAll() && img.GetUse() == localv1.ImageUse_IMAGE_USE_ENDED {
			out.Images = append(out.Images, img)
		} else {
			left = append(left, img)
		}
	}
	if !q.GetDryRun() {
		s.Images = left
		for _, img := range out.Images {
			out.Freed += img.GetSize()
		}
	}
	return out, s.recordCall("PruneImages")
}
