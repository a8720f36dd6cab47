// Package nodes serves the methods of the control API that the agents of nodes answer: exec, cp, top, stats, logs, the
// check of a node's network, the loading of images and the report of a node. The Server of package control embeds
// the one of New, and asks it for the progress of image pulls.
//
// It finds the node for a request and passes the messages on. Package manager/streams carries them, and package
// agent/access acts on them. It changes no object of the state.
//
// Invariants:
//
//   - Before a user runs a program, copies files, loads images or reads a report, the use is in the audit trail.
//   - A node can be compromised, so its logs and statistics count only for its own tasks.
package nodes

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A Stream is a connection to the agent of a node. One goroutine may call Send while another
// one calls Recv. Recv returns io.EOF when the agent has sent everything.
type Stream interface {
	// Send and Recv take a protobuf message or an *rpc.Encoded.
	Send(m any) error
	Recv(m any) error
	Close()
}

// Config configures a Server. Fields without "nil" are required.
type Config struct {
	// Self is the id of this manager's node.
	Self id.ID
	// DB reads the cluster state.
	DB *store.DB
	// Contact returns nil while this manager is in contact with the quorum. Its error ends streams that follow logs.
	Contact func() error
	// CallNode sends a request to the agent of a node and stores the answer in response. Nil
	// disables the methods that need it.
	CallNode func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, request, response proto.Message) error
	// OpenNode opens a stream to the agent of a node, which ends with ctx. Nil disables the
	// methods that need it.
	OpenNode func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, request proto.Message) (Stream, error)
	// RecordUse writes to the audit trail. Nil disables the methods that need it.
	RecordUse request.UseRecorder
}

// A Server serves the methods of the control API that nodes answer. It has no state of its own.
type Server struct{ cfg Config }

// New returns a Server.
func New(cfg Config) *Server { return &Server{cfg} }

func (s *Server) snapshot() *store.Snapshot { return s.cfg.DB.Snapshot() }
