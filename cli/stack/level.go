package stack

import (
	"context"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/featurelevel"
)

// checkLevel adds a fault for each service with a setting that the swarm cannot run yet.
func (d *deployment) checkLevel(ctx context.Context) error {
	for _, s := range d.Services {
		setting := featurelevel.FourthLevelSetting(s.Template)
		if setting == "" {
			continue
		}
		err := conn.NeedFeatureLevel(ctx, d.api, setting, featurelevel.Fourth)
		if !errdefs.IsFailedPrecondition(err) { // no error: the level is enough for all services
			return err
		}
		d.Faults = append(d.Faults, stackspec.Fault{Path: s.Path, Text: err.Error() + "; " + rpc.FeatureLevelHint})
	}
	return nil
}
