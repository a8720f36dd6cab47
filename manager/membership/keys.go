package membership

import (
	"context"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

// member returns the calling node if it is a member and is to stay a manager.
func (s *Server) member(ctx context.Context, doing string) (id.ID, error) {
	n, err := s.managerNode(ctx, doing)
	if err != nil {
		return id.ID{}, err
	}
	node, err := id.FromBytes(n.GetId())
	if err != nil {
		return id.ID{}, err
	}
	if s.cfg.Store.Snapshot().MemberByNode(node) == nil {
		return id.ID{}, rpc.Errorf(errdefs.ErrPermissionDenied, "%s: node %s is not a member of the raft group", doing, node)
	}
	return node, nil
}

// Ring returns the keyring of this manager to a member.
func (s *Server) Ring(ctx context.Context, _ *raftv1.RingRequest) (*raftv1.RingResponse, error) {
	if _, err := s.member(ctx, "get the data keys"); err != nil {
		return nil, err
	}
	c := s.cfg.Store.Snapshot().Cluster()
	return &raftv1.RingResponse{Keyring: s.cfg.Keyring(), UnlockKey: c.GetUnlockKey(), UnlockNumber: c.GetUnlockNumber()}, nil
}

// Kept records which keys a member has stored.
func (s *Server) Kept(ctx context.Context, req *raftv1.KeptRequest) (*raftv1.KeptResponse, error) {
	node, err := s.member(ctx, "report the keys of a manager")
	if err != nil {
		return nil, err
	}
	if err := s.cfg.RecordKeys(ctx, node, req); err != nil {
		return nil, err
	}
	return &raftv1.KeptResponse{}, nil
}
