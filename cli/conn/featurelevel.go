package conn

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// NeedFeatureLevel returns an error unless the swarm has the feature level that a command or a flag needs. A command does not
// have to call it for the settings in a request, because every call checks these settings.
func NeedFeatureLevel(ctx context.Context, c *Conn, what string, level uint32) error {
	return c.needLevel(ctx, reading, featurelevel.Need{Level: level, Title: what})
}

// checkRequest returns an error if q has a setting that needs a higher feature level than the swarm has.
func (c *Conn) checkRequest(ctx context.Context, kind callKind, q any) error {
	m, ok := q.(proto.Message)
	if !ok {
		return nil
	}
	if kind.change {
		kind = preparing
	}
	return c.needLevel(ctx, kind, rpc.NeedOf(m))
}

// needLevel asks a manager for the level of the swarm, unless an earlier answer was high enough. The level never falls.
func (c *Conn) needLevel(ctx context.Context, kind callKind, need featurelevel.Need) error {
	if need.Level <= c.level {
		return nil
	}
	return rpc.CheckLevel(need, func() (uint32, error) {
		err := c.retry(ctx, kind, func(api controlv1.ControlClient) error {
			resp, err := api.GetCluster(ctx, &controlv1.GetClusterRequest{})
			c.level = resp.GetFeatureLevel().GetLevel()
			return err
		})
		return c.level, err
	})
}
