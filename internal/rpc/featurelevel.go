package rpc

import (
	"context"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/version"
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

// RefuseBelowFloor returns the error for a change of a swarm at a level below the floor. The hint has both ways to the floor.
func RefuseBelowFloor(level uint32) error {
	return Refuse(Errorf(errdefs.ErrFailedPrecondition, "this swarm is at feature level %d, and version %s needs level %d; its data is unchanged, and this version makes no changes to it",
		level, version.Version, featurelevel.Floor),
		`to upgrade without an outage, go back with "ctl install --previous", and upgrade to version `+featurelevel.FloorVersion+` first; `+
			`or install this version on all hosts, and run "ctl swarm update --feature-level latest", which cannot be undone`)
}

// NeedOf returns the level that a client must find before it sends a request. The settings of a service or of the swarm need at least
// the floor, because managers below it would drop those that they do not know, such as the limit of a port.
func NeedOf(request proto.Message) featurelevel.Need {
	need := featurelevel.Highest(request)
	switch request.(type) {
	case *controlv1.CreateServiceRequest, *controlv1.UpdateServiceRequest, *controlv1.UpdateClusterRequest, *controlv1.DeployStackRequest:
		need.Level = max(need.Level, featurelevel.Floor)
	}
	return need
}

// CheckLevel returns an error if the swarm is below the feature level of a setting. A client calls it before it sends the
// setting, because an older manager would ignore the setting and report success. read asks a manager for the level.
func CheckLevel(need featurelevel.Need, read func() (uint32, error)) error {
	if need.Level < featurelevel.Floor {
		return nil
	}
	has, err := read()
	switch {
	case errdefs.IsPermissionDenied(err) && need.Level == featurelevel.Floor:
		return nil // this caller may not make the change either, and that refusal names the right role
	case err != nil:
		return err
	case has < featurelevel.Floor:
		err := RefuseBelowFloor(max(has, 1)) // the first managers report no level
		return Refuse(err, "if the managers have an older version, use their ctl; otherwise, "+HintOf(err))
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
		err := CheckLevel(NeedOf(m), func() (uint32, error) {
			cluster, err := controlv1.NewControlClient(c.ClientConnInterface).GetCluster(ctx, &controlv1.GetClusterRequest{})
			return cluster.GetFeatureLevel().GetLevel(), err
		})
		if err != nil {
			return err
		}
	}
	return c.ClientConnInterface.Invoke(ctx, method, req, resp, opts...)
}
