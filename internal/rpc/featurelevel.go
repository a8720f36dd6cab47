package rpc

import (
	"context"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// FeatureLevelHint is the hint for an action that needs a higher feature level than the
// swarm has.
const FeatureLevelHint = `upgrade all managers, then run "ctl swarm update --feature-level latest"`

// RefuseLevel returns the error for a feature that needs a higher feature level than the swarm has. what is the subject and the
// verb of the message.
func RefuseLevel(what string, needs, has uint32) error {
	return Refuse(Errorf(errdefs.ErrFailedPrecondition, "%s feature level %d, and the swarm is at level %d", what, needs, has), FeatureLevelHint)
}

// CheckLevel returns an error if the swarm is below the feature level of a setting. A client calls it before it sends the
// setting, because an older manager would ignore the setting and report success. read asks a manager for the level.
func CheckLevel(need featurelevel.Need, read func() (uint32, error)) error {
	if need.Level <= featurelevel.First {
		return nil
	}
	has, err := read()
	has = max(has, featurelevel.First) // managers of the first level report none
	switch {
	case errdefs.IsPermissionDenied(err) && need.Level <= featurelevel.Fifth:
		// Rotators and suppliers may not read the level. Up to level 5 they do not have to: an older manager refuses the role
		// of a supplier, and the call with which a rotator begins.
		return nil
	case err != nil:
		return err
	case has < need.Level:
		return RefuseLevel(need.Title+" needs", need.Level, has)
	}
	return nil
}

// WithLevelCheck returns a connection to the control API that passes each unary request to CheckLevel before it sends the request.
func WithLevelCheck(cc grpc.ClientConnInterface) grpc.ClientConnInterface { return levelChecker{cc} }

type levelChecker struct{ grpc.ClientConnInterface }

// Invoke implements grpc.ClientConnInterface.
func (c levelChecker) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	if m, ok := req.(proto.Message); ok {
		err := CheckLevel(featurelevel.Highest(m), func() (uint32, error) {
			cluster, err := controlv1.NewControlClient(c.ClientConnInterface).GetCluster(ctx, &controlv1.GetClusterRequest{})
			return cluster.GetFeatureLevel().GetLevel(), err
		})
		if err != nil {
			return err
		}
	}
	return c.ClientConnInterface.Invoke(ctx, method, req, resp, opts...)
}
