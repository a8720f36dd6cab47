package faketest

import (
	"context"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A userRenewal renews the certificate of the user of a RemoteClient with the next root. From then on, the cluster refuses
// the former certificate.
type userRenewal struct {
	issuer  *issue.Issuer
	role    modelv1.UserRole
	address string
	renewed chan struct{}
	// streamEnded is closed at the end of the last WatchRoot call with the former certificate; nil without one.
	streamEnded <-chan struct{}
}

func newUserRenewal(i *issue.Issuer, role modelv1.UserRole, address string) *userRenewal {
	return &userRenewal{issuer: i, role: role, address: address, renewed: make(chan struct{})}
}

// waitsForCaller reports whether the rotation in v ends only after the caller has renewed its certificate.
func (r *userRenewal) waitsForCaller(ctx context.Context, v *controlv1.RootView) bool {
	who, ok := rpc.FromContext(ctx)
	return r != nil && ok && who.UserIdentity.Generation == 1 && v.GetRotation().GetPhase() == modelv1.RootPhase_ROOT_PHASE_RENEW
}

// refuse returns an error as soon as the certificate is renewed.
func (r *userRenewal) refuse(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-r.renewed:
		return rpc.Errorf(errdefs.ErrPermissionDenied, "certificate of user alice, generation 1: it was replaced by a newer one")
	}
}

// RenewUser implements the Control service. It answers after the stream with the former certificate has ended.
func (s *Swarm) RenewUser(ctx context.Context, q *controlv1.RenewUserRequest) (*controlv1.RenewUserResponse, error) {
	s.mu.Lock()
	err, r := s.recordCall("RenewUser"), s.renewal
	streamEnded := r.streamEnded
	s.mu.Unlock()
	if err != nil {
		return nil, err
	}
	issued, err := issueUser(r.issuer, r.role, r.address, 2, q.GetCsr())
	if err != nil {
		return nil, err
	}
	close(r.renewed)
	if streamEnded != nil {
		<-streamEnded
	}
	return &controlv1.RenewUserResponse{Issued: issued}, nil
}
