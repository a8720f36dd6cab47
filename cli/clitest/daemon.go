package clitest

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/control/swarmtest"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Daemon is a stub for the API that the daemon of a host offers beside the control API. Tests change its fields between commands.
type Daemon struct {
	localv1.UnimplementedLocalServer

	// State is the answer to Info.
	State *localv1.InfoResponse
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
		ManagerAddresses: []string{"192.0.2.1:2377"},
	}}
}

// Info implements the Local service.
func (d *Daemon) Info(context.Context, *localv1.InfoRequest) (*localv1.InfoResponse, error) {
	return d.State, nil
}
