package membership

import (
	"context"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

// Witness writes the events that another manager recorded into the audit trail.
func (s *Server) Witness(ctx context.Context, req *raftv1.WitnessRequest) (*raftv1.WitnessResponse, error) {
	caller, ok := rpc.FromContext(ctx)
	if !ok || caller.Node.IsZero() {
		return nil, rpc.Errorf(errdefs.ErrPermissionDenied, "record audit events: caller is not a node")
	}
	if s.cfg.Record == nil {
		return nil, rpc.Errorf(errdefs.ErrNotImplemented, "record audit events: this manager has no audit trail")
	}
	if err := s.cfg.Record(ctx, caller.Node, req.GetAuditEvents()); err != nil {
		return nil, err
	}
	return &raftv1.WitnessResponse{}, nil
}

// CommitTimes returns how long this manager, which leads, takes to commit a change.
func (s *Server) CommitTimes(context.Context, *raftv1.CommitTimesRequest) (*raftv1.CommitTimesResponse, error) {
	return s.cfg.CommitTimes(), nil
}
