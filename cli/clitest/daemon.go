package clitest

import (
	"context"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/control/swarmtest"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The join tokens that a Daemon accepts, and that its Init returns.
const (
	rootPin      = "0zq5k1zwxqo8hills9d3ezxu2dzxwuy3t2dcz4vdc1kj01saiy"
	WorkerToken  = "SWMTKN-1-" + rootPin + "-" + "6aj42alvbpqb0y9zzxgy127ko"
	ManagerToken = "SWMTKN-1-" + rootPin + "-" + "0j42alvbpqb0y9zzxgy127koa"
)

// A Daemon is a stub for the API that the daemon of a host offers beside the control API. Tests change its fields between commands.
type Daemon struct {
	localv1.UnimplementedLocalServer

	// State is the answer to Info.
	State *localv1.InfoResponse
	// Leftovers are the containers that a former node has left on the host, and Images the images of the host. A prune removes from them.
	Leftovers []*localv1.LeftoverContainer
	Images    []*localv1.Image
	// Network is the answer to CheckNetwork.
	Network *localv1.CheckNetworkResponse
}

// newDaemon returns the daemon of the first manager, or of the last node if the commands run on a worker.
func newDaemon(s *Swarm) *Daemon {
	node := s.Snapshot().Node(swarmtest.Num(1))
	if s.cfg.OnWorker {
		node = s.Snapshot().Node(swarmtest.Num(s.cfg.Nodes))
	}
	d := node.GetDescription()
	return &Daemon{State: &localv1.InfoResponse{
		State: localv1.State_STATE_ACTIVE, Node: node.GetId(), Cluster: s.Snapshot().Cluster().GetId(), Role: node.GetRole(), Leader: node.GetRole() == modelv1.Role_ROLE_MANAGER,
		Hostname: d.GetHostname(), Address: d.GetAddress(), Version: d.GetVersion(), Runtime: d.GetRuntime(), Description: proto.CloneOf(d), StateDir: "/var/lib/skep",
		RaftTick: int64(50 * time.Millisecond), RaftHeartbeat: int64(100 * time.Millisecond), RaftElection: int64(600 * time.Millisecond),
		ManagerAddresses: []string{ManagerAddress},
	}}
}

// Info implements the Local service.
func (d *Daemon) Info(context.Context, *localv1.InfoRequest) (*localv1.InfoResponse, error) {
	return d.State, nil
}

// Init implements the Local service.
func (d *Daemon) Init(_ context.Context, q *localv1.InitRequest) (*localv1.InitResponse, error) {
	if d.State.GetState() == localv1.State_STATE_ACTIVE && !q.GetForceNewCluster() {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "this node is already part of a swarm"),
			`"ctl swarm leave" takes it out`)
	}
	return &localv1.InitResponse{Node: swarmtest.Num(1).Bytes(), WorkerToken: WorkerToken, Address: ManagerAddress}, nil
}

// Join implements the Local service.
func (d *Daemon) Join(_ context.Context, q *localv1.JoinRequest) (*localv1.JoinResponse, error) {
	switch q.GetToken() {
	case WorkerToken:
		return &localv1.JoinResponse{Node: swarmtest.Num(99).Bytes(), Role: modelv1.Role_ROLE_WORKER}, nil
	case ManagerToken:
		return &localv1.JoinResponse{Node: swarmtest.Num(99).Bytes(), Role: modelv1.Role_ROLE_MANAGER}, nil
	}
	return nil, rpc.Errorf(errdefs.ErrPermissionDenied, "join: the swarm does not know this token")
}

// Leave implements the Local service.
func (d *Daemon) Leave(_ context.Context, q *localv1.LeaveRequest) (*localv1.LeaveResponse, error) {
	if d.State.GetRole() == modelv1.Role_ROLE_MANAGER && !q.GetForce() {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "this node is a manager"), `demote it first, or use --force`)
	}
	return &localv1.LeaveResponse{}, nil
}

// PruneContainers implements the Local service.
func (d *Daemon) PruneContainers(_ context.Context, q *localv1.PruneContainersRequest) (*localv1.PruneContainersResponse, error) {
	out := &localv1.PruneContainersResponse{Containers: d.Leftovers}
	if !q.GetDryRun() {
		d.Leftovers = nil
	}
	return out, nil
}

// CheckNetwork implements the Local service.
func (d *Daemon) CheckNetwork(context.Context, *localv1.CheckNetworkRequest) (*localv1.CheckNetworkResponse, error) {
	return d.Network, nil
}

// ListImages implements the Local service.
func (d *Daemon) ListImages(context.Context, *localv1.ListImagesRequest) (*localv1.ListImagesResponse, error) {
	return &localv1.ListImagesResponse{Images: d.Images}, nil
}

// PruneImages implements the Local service.
func (d *Daemon) PruneImages(_ context.Context, q *localv1.PruneImagesRequest) (*localv1.PruneImagesResponse, error) {
	out, left := &localv1.PruneImagesResponse{}, []*localv1.Image{}
	for _, img := range d.Images {
		if img.GetUse() == localv1.ImageUse_IMAGE_USE_NONE || q.GetAll() && img.GetUse() == localv1.ImageUse_IMAGE_USE_ENDED {
			out.Images = append(out.Images, img)
		} else {
			left = append(left, img)
		}
	}
	if !q.GetDryRun() {
		d.Images = left
		for _, img := range out.Images {
			out.Freed += img.GetSize()
		}
	}
	return out, nil
}
