package stack

import (
	"context"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checkLevel adds a fault for each service with a setting that the swarm cannot run yet. It leaves out an empty entrypoint
// with a warning instead: Docker Swarm ignores it, so stacks that have one must stay deployable during an upgrade.
func (d *deployment) checkLevel(ctx context.Context) error {
	if err := d.checkCanaries(ctx); err != nil {
		return err
	}
	for _, s := range d.Services {
		setting := featurelevel.FourthLevelSetting(s.Template)
		if setting == "" {
			continue
		}
		err := conn.NeedFeatureLevel(ctx, d.api, setting, featurelevel.Fourth)
		if !errdefs.IsFailedPrecondition(err) { // no error: the level is enough for all services
			return err
		}
		text := err.Error() + "; " + rpc.FeatureLevelHint
		c := s.Template.GetContainer()
		if c.GetUserns() == modelv1.Userns_USERNS_HOST { // as all containers of this swarm
			c.Userns = modelv1.Userns_USERNS_UNSPECIFIED
		}
		noEntrypoint := clusterspec.IsNoEntrypoint(c.GetCommand())
		if noEntrypoint {
			c.Command = nil
		}
		if featurelevel.FourthLevelSetting(s.Template) != "" {
			d.Faults = append(d.Faults, stackspec.Fault{Path: s.Path, Text: text})
		} else if noEntrypoint {
			d.streams().Warn(d.describe(stackspec.Fault{Path: s.Path.With("entrypoint"), Text: "no effect: " + text}))
		}
	}
	return nil
}

// checkProbes adds a fault for each service whose probe older managers would ignore.
func (d *deployment) checkProbes(ctx context.Context) error {
	for _, s := range d.Services {
		if s.Template.GetContainer().GetHealth().GetProbe() == nil {
			continue
		}
		err := conn.NeedFeatureLevel(ctx, d.api, "health-http or health-tcp", featurelevel.Fifth)
		if !errdefs.IsFailedPrecondition(err) { // no error: the level is enough for all services
			return err
		}
		d.Faults = append(d.Faults, stackspec.Fault{Path: s.Path.With("x-skep"), Text: err.Error() + "; " + rpc.FeatureLevelHint})
	}
	return nil
}
