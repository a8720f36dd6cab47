package identity

import (
	"bytes"
	"context"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// UpdateNodeCertificate records the serial number and the validity of a node's certificate after an
// external CA has signed it.
func (reg *Registry) UpdateNodeCertificate(ctx context.Context, node id.ID, record *modelv1.Certificate) error {
	_, err := reg.db.Update(ctx, nil, func(tx *store.Tx) error {
		n := tx.Node(node)
		if n == nil {
			return errRemoved(node)
		}
		if !sameCertificate(n.GetCurrent(), record) {
			return rpc.Errorf(errdefs.ErrAborted, "node %s has received another certificate", node)
		}
		n = proto.CloneOf(n)
		copyValidity(n.GetCurrent(), record)
		return tx.PutNode(n)
	})
	return err
}

// UpdateUserCertificate records the same for a user's certificate.
func (reg *Registry) UpdateUserCertificate(ctx context.Context, user id.ID, record *modelv1.Certificate) error {
	_, err := reg.db.Update(ctx, nil, func(tx *store.Tx) error {
		u := tx.User(user)
		if u == nil {
			return rpc.Errorf(errdefs.ErrNotFound, "user %s was removed", user)
		}
		if !sameCertificate(u.GetCurrent(), record) {
			return rpc.Errorf(errdefs.ErrAborted, "user %s has received another certificate", u.GetName())
		}
		u = proto.CloneOf(u)
		copyValidity(u.GetCurrent(), record)
		return tx.PutUser(u)
	})
	return err
}

// sameCertificate reports whether two records describe the same certificate. It may have been
// signed more than once.
func sameCertificate(a, b *modelv1.Certificate) bool {
	return a.GetGeneration() == b.GetGeneration() && bytes.Equal(a.GetKeySha256(), b.GetKeySha256()) && bytes.Equal(a.GetIssuer(), b.GetIssuer())
}

func copyValidity(to, as *modelv1.Certificate) {
	to.Serial, to.IssuedAt, to.NotBefore, to.NotAfter = as.GetSerial(), as.GetIssuedAt(), as.GetNotBefore(), as.GetNotAfter()
}
