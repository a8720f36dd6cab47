package control

import (
	"bytes"
	"context"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	membershipPending  = modelv1.Membership_MEMBERSHIP_PENDING
	membershipAccepted = modelv1.Membership_MEMBERSHIP_ACCEPTED
)

// AcceptNode accepts a waiting node. The node gets its certificate at its next request.
func (s *Server) AcceptNode(ctx context.Context, msg *controlv1.AcceptNodeRequest) (*controlv1.AcceptNodeResponse, error) {
	find := func(snap *store.Snapshot) (id.ID, error) {
		return idOrError(lookup.Node(ctx, snap, s.cfg.Self, msg.GetRef()))
	}
	unchanged := false
	a, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) error {
		n := tx.Node(x)
		if n == nil {
			return rpc.Errorf(errdefs.ErrNotFound, "node %s no longer waits for approval: it was rejected, or its request expired", x)
		}
		if n.GetWait() != nil && n.GetMembership() != membershipPending {
			unchanged = n.GetWait().GetVerdict() == modelv1.RenewalWait_VERDICT_ACCEPTED
			return setRenewalVerdict(tx, n, modelv1.RenewalWait_VERDICT_ACCEPTED, callerName(ctx))
		}
		if unchanged = n.GetMembership() != membershipPending; unchanged {
			return nil
		}
		n = proto.CloneOf(n)
		n.Membership = membershipAccepted
		if err := tx.PutNode(n); err != nil {
			return err
		}
		return setTokenVerdict(tx, n, modelv1.TokenVerdict_TOKEN_VERDICT_UNSPECIFIED, callerName(ctx))
	})
	return &controlv1.AcceptNodeResponse{Id: a.Object.Bytes(), Unchanged: unchanged}, err
}

// RejectNode rejects a waiting node. The same token does not admit the node's key again.
func (s *Server) RejectNode(ctx context.Context, msg *controlv1.RejectNodeRequest) (*controlv1.RejectNodeResponse, error) {
	find := func(snap *store.Snapshot) (id.ID, error) {
		return idOrError(lookup.Node(ctx, snap, s.cfg.Self, msg.GetRef()))
	}
	a, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) error {
		n := tx.Node(x)
		if n.GetWait() != nil && n.GetMembership() != membershipPending {
			return setRenewalVerdict(tx, n, modelv1.RenewalWait_VERDICT_REJECTED, callerName(ctx))
		}
		if n.GetMembership() != membershipPending {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s does not wait for approval", msg.GetRef()),
				"remove a node with: ctl node rm "+msg.GetRef())
		}
		if err := setTokenVerdict(tx, n, modelv1.TokenVerdict_TOKEN_VERDICT_REJECTED, callerName(ctx)); err != nil {
			return err
		}
		return tx.Delete(store.KindNode, x.Bytes())
	})
	if errdefs.IsNotFound(err) {
		if x, was := findRejectedNode(s.snapshot(), msg.GetRef()); was {
			return &controlv1.RejectNodeResponse{Id: x.Bytes(), Unchanged: true}, nil
		}
	}
	return &controlv1.RejectNodeResponse{Id: a.Object.Bytes()}, err
}

// setRenewalVerdict records whether the node gets the certificate for which it waits.
func setRenewalVerdict(tx *store.Tx, n *modelv1.Node, verdict modelv1.RenewalWait_Verdict, by string) error {
	if n.GetWait().GetVerdict() == verdict {
		return nil
	}
	n = proto.CloneOf(n)
	n.Wait.Verdict, n.Wait.DecidedBy = verdict, by
	return tx.PutNode(n)
}

// setTokenVerdict records the verdict on a node in the join token that the node used.
func setTokenVerdict(tx *store.Tx, n *modelv1.Node, verdict modelv1.TokenVerdict, by string) error {
	t := tx.TokenByHash(n.GetTokenHash())
	if t == nil {
		return nil // the token is already deleted
	}
	t = proto.CloneOf(t)
	for _, u := range t.GetUsed() {
		if bytes.Equal(u.GetNode(), n.GetId()) {
			u.Verdict, u.DecidedBy = verdict, by
		}
	}
	return tx.PutToken(t)
}

// findRejectedNode returns the node that a join token lists as rejected.
func findRejectedNode(snap *store.Snapshot, ref string) (x id.ID, found bool) {
	for t := range snap.Tokens() {
		for _, u := range t.GetUsed() {
			x := id.Of(u.GetNode())
			named := strings.HasPrefix(x.String(), ref) || u.GetHostname() == ref
			if named && u.GetVerdict() == modelv1.TokenVerdict_TOKEN_VERDICT_REJECTED {
				return x, true
			}
		}
	}
	return id.ID{}, false
}
