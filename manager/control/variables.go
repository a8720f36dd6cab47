package control

import (
	"context"
	"slices"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// seesValues reports whether the caller may see the values of the environment variables of a service. These are often
// passwords, so only those who may change the service see them.
func seesValues(ctx context.Context, service string) bool {
	teams, everywhere := rpc.OperatedTeams(ctx)
	return everywhere || slices.ContainsFunc(teams, func(t *modelv1.TeamSpec) bool { return teamspec.Owns(t, service) })
}

// visibleService returns what the caller may see of a view, which it can change. The view can be nil.
func visibleService(ctx context.Context, v *controlv1.ServiceView) *controlv1.ServiceView {
	switch {
	case v == nil:
	case mayOnlyDiscover(ctx):
		return discoveredService(v)
	case !seesValues(ctx, v.GetService().GetSpec().GetName()):
		v.Template, v.PreviousTemplate = clusterspec.WithHiddenValues(v.GetTemplate()), clusterspec.WithHiddenValues(v.GetPreviousTemplate())
		if r := v.GetRollback(); r != nil {
			r.Template = clusterspec.WithHiddenValues(r.GetTemplate())
		}
	}
	return v
}
