// Package volumes serves the methods of the control API for volumes, and owns the records of pinned ones. The Server of
// package control embeds the one of New, and changes services through ChangeService, which pins their new volumes to
// the nodes that have the data. The leader calls KeepVolumes.
//
// Package agent/volume has the data. Package reconcile places the tasks on the nodes of their pins, and package explain
// words why a task waits for one.
//
// Invariants:
//
//   - The managers search the nodes for the data of a name before they pin it, and never choose between two copies.
//   - Only the request of an operator deletes data. A replacement deletes none.
//   - A list reads each service once, however many volumes it has.
package volumes

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// Config configures a Server. Fields without "nil" are required.
type Config struct {
	// Self is the id of this manager's node.
	Self id.ID
	// DB reads and changes the cluster state.
	DB *store.DB
	// CallNode sends a request to the agent of a node and stores the answer in response. Nil disables the methods for
	// volumes, and the search for the data of a service.
	CallNode func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, request, response proto.Message) error
	// RecordUse writes to the audit trail. Nil disables the removal of volumes without a pin.
	RecordUse request.UseRecorder
}

// A Server serves the methods of the control API for volumes. It has no state of its own.
type Server struct{ cfg Config }

// New returns a Server.
func New(cfg Config) *Server { return &Server{cfg} }

func (s *Server) snapshot() *store.Snapshot { return s.cfg.DB.Snapshot() }
