package stack

import (
	"context"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A levelNeed is a setting that managers below a feature level would ignore.
type levelNeed struct {
	level   uint32
	setting string
	at      stackspec.Path
}

// levelNeeds returns those of a service.
func levelNeeds(s stackspec.Service) (needs []levelNeed) {
	if setting := featurelevel.FourthLevelSetting(s.Template); setting != "" {
		needs = append(needs, levelNeed{featurelevel.Fourth, setting, s.Path})
	}
	if s.Canaries > 0 {
		needs = append(needs, levelNeed{featurelevel.Fifth, "a canary", s.Path.With("x-skep", "canary")})
	}
	if s.Template.GetContainer().GetHealth().GetProbe() != nil {
		needs = append(needs, levelNeed{featurelevel.Fifth, "health-http or health-tcp", s.Path.With("x-skep")})
	}
	c := s.Template.GetContainer()
	if c.GetCsiNode() != "" || c.GetCsiController() != "" {
		needs = append(needs, levelNeed{featurelevel.Fifth, "a CSI driver", s.Path.With("x-skep")})
	}
	if slices.ContainsFunc(c.GetMounts(), volumespec.IsCluster) {
		needs = append(needs, levelNeed{featurelevel.Fifth, "a cluster volume", s.Path.With("volumes")})
	}
	return needs
}

// checkLevel adds a fault for each setting that the swarm cannot run yet.
func (d *deployment) checkLevel(ctx context.Context) error {
	var reached uint32
	for _, s := range d.Services {
		for _, need := range levelNeeds(s) {
			if need.level <= reached {
				continue
			}
			switch err := conn.NeedFeatureLevel(ctx, d.api, need.setting, need.level); {
			case err == nil:
				reached = need.level
			case !errdefs.IsFailedPrecondition(err):
				return err
			default:
				if text := err.Error() + "; " + rpc.FeatureLevelHint; need.level != featurelevel.Fourth || !d.omitFourthLevel(s, text) {
					d.Faults = append(d.Faults, stackspec.Fault{Path: need.at, Text: text})
				}
			}
		}
	}
	return nil
}

// omitFourthLevel removes the settings of level 4 that a service can do without, and reports whether no other is left. Docker
// Swarm ignores an empty entrypoint, so stacks that have one must stay deployable during an upgrade.
func (d *deployment) omitFourthLevel(s stackspec.Service, why string) bool {
	c := s.Template.GetContainer()
	if c.GetUserns() == modelv1.Userns_USERNS_HOST { // as all containers of this swarm
		c.Userns = modelv1.Userns_USERNS_UNSPECIFIED
	}
	noEntrypoint := clusterspec.IsNoEntrypoint(c.GetCommand())
	if noEntrypoint {
		c.Command = nil
	}
	fits := featurelevel.FourthLevelSetting(s.Template) == ""
	if fits && noEntrypoint {
		d.warn(s.Path.With("entrypoint"), "no effect: %s", why)
	}
	return fits
}
