package stack

import (
	"context"
	"fmt"
	"maps"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// addCanaries puts the number of canaries in the stack files into an update that can have a new revision. revises is true if the
// templates differ visibly. Only a promotion widens a revision that has canaries, and a deployment never narrows it.
func (u *update) addCanaries(old *controlv1.ServiceView, n uint64, revises bool) {
	r := rollout.Of(old.GetService())
	idle := old.GetService().GetTarget() == old.GetService().GetCurrent()
	switch {
	case revises:
		u.request.Canaries = max(n, r.Canaries)
	case u.hasPassword && idle:
		u.request.Canaries = n
	}
	if revises && u.request.GetCanaries() > 0 && !u.undoes(old) {
		u.differences = append(u.differences, difference{"~", "update", "all tasks", fmt.Sprintf("%d until the promotion", u.request.GetCanaries())})
	}
	u.goal.Update = u.goal.Update || r.Canaries > 0 && !r.AwaitsPromotion // an earlier deployment has begun it
}

// undoes reports whether u returns from an unfinished update to the current revision, which needs no promotion.
func (u *update) undoes(old *controlv1.ServiceView) bool {
	svc := old.GetService()
	return svc.GetPrevious() == svc.GetCurrent() && maps.Equal(templateSettings(old.GetPreviousTemplate()), templateSettings(u.request.GetTemplate()))
}

// checkCanaries adds a fault for each service whose canaries older managers would ignore.
func (d *deployment) checkCanaries(ctx context.Context) error {
	for _, s := range d.Services {
		if s.Canaries == 0 {
			continue
		}
		err := conn.NeedFeatureLevel(ctx, d.api, "a canary", featurelevel.Fifth)
		if !errdefs.IsFailedPrecondition(err) { // no error: the level is enough for all services
			return err
		}
		d.Faults = append(d.Faults, stackspec.Fault{Path: s.Path.With("x-skep", "canary"), Text: err.Error() + "; " + rpc.FeatureLevelHint})
	}
	return nil
}

// awaitedPromotion returns a service whose canaries must be promoted before an action, or "". A dependency that is not required
// counts too, because it has not failed.
func (seq *sequence) awaitedPromotion(a action) string {
	for _, on := range a.dependsOn {
		if cause := seq.postponed[on.Service]; cause != "" {
			return cause
		}
		if _, met := seq.stateOf(on); met && on.Condition != stackspec.Started && seq.group.HasCanaries(on.Service) {
			return on.Service
		}
	}
	return ""
}

// postpone leaves an action to a deployment after the promotion of the service canary.
func (seq *sequence) postpone(a action, canary string) {
	if seq.postponed[a.service] = canary; a.text != "" {
		seq.streams().Warn(fmt.Sprintf(`service %s is not deployed, because it depends on %s, which has a canary; deploy the stack again after "ctl service promote %s"`,
			a.service, canary, canary))
	}
}
