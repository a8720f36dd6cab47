package clitest

import (
	"context"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/nodes"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// agentStreams has what the nodes send in streams.
type agentStreams struct{}

// openNode refuses each stream to a node.
func (*Swarm) openNode(_ context.Context, _ id.ID, kind dispatchv1.StreamKind, _ proto.Message) (nodes.Stream, error) {
	return nil, rpc.Errorf(errdefs.ErrNotImplemented, "the simulated nodes have no stream %v", kind)
}
