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
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// keysOfField has the place of a setting below its service in a stack file. The fault for any other setting names the line of
// the service.
var keysOfField = map[string][]string{
	"ContainerSpec.csi_controller":  {"x-skep"},
	"ContainerSpec.csi_node":        {"x-skep"},
	"HealthCheck.action":            {"x-skep", "health-action"},
	"HealthCheck.no_helper":         {"x-skep", "no-health-helper"},
	"HealthCheck.probe":             {"x-skep"},
	"Mount.type":                    {"volumes"},
	"PublishedPort.from":            {"ports"},
	"ServiceIdentity.login":         {"x-skep", "identity", "login"},
	"ServiceSpec.min_available":     {"x-skep", "min-available"},
	"UpdateServiceRequest.canaries": {"x-skep", "canary"},
}

// checkLevel adds a fault for each setting that the swarm cannot run yet. The check of each request would refuse these
// settings too, but only in the middle of the deployment.
func (d *deployment) checkLevel(ctx context.Context) error {
	for _, s := range d.Services {
		if err := d.omitFourthLevel(ctx, s); err != nil {
			return err
		}
		needs := featurelevel.Needs(&controlv1.UpdateServiceRequest{Spec: s.Spec, Template: s.Template, Canaries: s.Canaries})
		if setting := featurelevel.FourthLevelSetting(s.Template); setting != "" {
			needs = append(needs, featurelevel.Need{Level: featurelevel.Fourth, Title: setting})
		}
		for _, need := range slices.CompactFunc(needs, func(a, b featurelevel.Need) bool { return a.Title == b.Title }) {
			text, err := d.levelFault(ctx, need.Title, need.Level)
			if err != nil {
				return err
			}
			if text != "" {
				d.Faults = append(d.Faults, stackspec.Fault{Path: s.Path.With(keysOfField[need.Field]...), Text: text})
			}
		}
	}
	return nil
}

// levelFault returns the text of the fault for a setting, or "" if the swarm has the level of the setting.
func (d *deployment) levelFault(ctx context.Context, setting string, level uint32) (string, error) {
	err := conn.NeedFeatureLevel(ctx, d.api, setting, level)
	if errdefs.IsFailedPrecondition(err) {
		return err.Error() + "; " + rpc.FeatureLevelHint, nil
	}
	return "", err
}

// omitFourthLevel removes the settings that a service can do without, if the swarm is below level 4. Docker Swarm ignores an
// empty entrypoint, so stacks that have one must stay deployable during an upgrade.
func (d *deployment) omitFourthLevel(ctx context.Context, s stackspec.Service) error {
	c := s.Template.GetContainer()
	hostUserns, noEntrypoint := c.GetUserns() == modelv1.Userns_USERNS_HOST, clusterspec.IsNoEntrypoint(c.GetCommand())
	if !hostUserns && !noEntrypoint {
		return nil
	}
	why, err := d.levelFault(ctx, "an empty entrypoint", featurelevel.Fourth)
	if why == "" {
		return err
	}
	if hostUserns { // all containers of this swarm have it
		c.Userns = modelv1.Userns_USERNS_UNSPECIFIED
	}
	if noEntrypoint {
		c.Command = nil
		d.warn(s.Path.With("entrypoint"), "no effect: %s", why)
	}
	return nil
}
