package clitest

import (
	"context"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// agentCalls has what the nodes answer to single questions of the manager.
type agentCalls struct{}

// callNode answers a question of the manager as a node without faults and without earlier data.
func (s *Swarm) callNode(_ context.Context, node id.ID, _ dispatchv1.StreamKind, _, _ proto.Message) error {
	return s.reach(node)
}

// reach returns the error of the manager for a node that does not answer, or nil.
func (s *Swarm) reach(node id.ID) error {
	if !isReady(s.Snapshot(), node) {
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "node dev%02d is down: no heartbeat", node[15])
	}
	return nil
}
