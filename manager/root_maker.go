package manager

import (
	"context"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca/authority"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/keys/rootca"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A RootMaker lets the CA create or check the next root of a rotation.
type RootMaker struct{ Authority *authority.Server }

// Next creates the requested root, or checks the one in msg. It returns an empty Next if
// no rotation is necessary.
func (m RootMaker) Next(ctx context.Context, c *modelv1.Cluster, msg *controlv1.RotateRootRequest) (rootca.Next, error) {
	from, err := rootca.From(c, msg)
	if err != nil || from == nil {
		return rootca.Next{}, err
	}
	cluster, err := id.FromBytes(c.GetId())
	if err != nil {
		return rootca.Next{}, fmt.Errorf("cluster: %w", err)
	}
	next := authority.NextRootRequest{Cluster: cluster, Spec: c.GetSpec(), From: from, Cross: msg.GetCross()}
	if msg.GetCertExpiry() != 0 {
		next.Spec = proto.CloneOf(next.Spec)
		next.Spec.CertExpiry = msg.GetCertExpiry()
	}
	if len(msg.GetCertificate()) > 0 {
		next.To = &modelv1.RootKey{Certificate: msg.GetCertificate(), Key: msg.GetKey(), External: msg.GetExternal(), Given: true}
	}
	to, cross, err := m.Authority.NextRoot(ctx, next, time.Now())
	if err != nil {
		return rootca.Next{}, rpc.Errorf(errdefs.ErrInvalidArgument, "next root: %v", err)
	}
	return rootca.Next{From: from, To: to, Cross: cross}, nil
}

// VerifyExternal returns an error unless each external CA can sign for the root of c.
func (m RootMaker) VerifyExternal(ctx context.Context, c *modelv1.Cluster, external []*modelv1.ExternalCA) error {
	if len(external) == 0 {
		return nil
	}
	cluster, err := id.FromBytes(c.GetId())
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	root := &modelv1.RootKey{Certificate: c.GetRoot().GetCertificates()[0], External: external}
	if _, err := m.Authority.TestExternalCAs(ctx, cluster, c.GetSpec(), root, c.GetRoot().GetVia()); err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "external CA: %v", err)
	}
	return nil
}

// Prepare creates the root that msg requests, and returns a function that starts its
// rotation.
func (m RootMaker) Prepare(ctx context.Context, c *modelv1.Cluster, msg *controlv1.RotateRootRequest) (func(c *modelv1.Cluster, by string, at int64) error, error) {
	next, err := m.Next(ctx, c, msg)
	if err != nil {
		return nil, err
	}
	return func(c *modelv1.Cluster, by string, at int64) error { return rootca.Begin(c, msg, next, by, at) }, nil
}
