package stack

import (
	"fmt"
	"maps"
	"slices"

	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/rollout"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// addCanaries puts the number of canaries in the stack files into an update that can have a new revision. revises is true if the
// templates differ visibly, and undoes if the update returns to the current revision. Only a promotion widens a revision
// that has canaries, and a deployment never narrows it.
func (u *update) addCanaries(old *controlv1.ServiceView, n uint64, revises, undoes bool) {
	r := rollout.Of(old.GetService())
	idle := old.GetService().GetTarget() == old.GetService().GetCurrent()
	switch {
	case revises:
		u.request.Canaries = max(n, r.Canaries)
	case u.hasPassword && idle:
		u.request.Canaries = n
	}
	if u.leavesCanaries = r.Canaries > 0; revises {
		u.leavesCanaries = u.request.GetCanaries() > 0 && (idle || !undoes)
	}
	if revises && u.leavesCanaries {
		u.differences = append(u.differences, difference{"~", "update", "all tasks", fmt.Sprintf("%d until the promotion", u.request.GetCanaries())})
	}
	u.goal.Update = u.goal.Update || r.Canaries > 0 && !r.AwaitsPromotion // an earlier deployment has begun it
}

// undoes reports whether a template returns from an unfinished update to the current revision, which needs no promotion.
func (d *deployment) undoes(old *controlv1.ServiceView, wanted *modelv1.TaskTemplate) bool {
	svc, previous := old.GetService(), old.GetPreviousTemplate()
	return svc.GetPrevious() == svc.GetCurrent() && maps.Equal(templateSettings(previous), templateSettings(wanted)) && len(d.otherVersions(previous, wanted)) == 0
}

// postponeRemovals returns none of the removals if one of the services has canaries after its action. Most tasks then keep a
// version that can need the removed services.
func (d *deployment) postponeRemovals(removals, services []action) []action {
	i := slices.IndexFunc(services, func(a action) bool { return a.leavesCanaries })
	if i < 0 {
		return removals
	}
	for _, a := range removals {
		d.streams().Warn(a.object + " is not removed, because " + services[i].service + hasCanary(services[i].service))
	}
	return nil
}

// hasCanary ends the warning about an action that waits for the promotion of a service.
func hasCanary(service string) string {
	return fmt.Sprintf(` has a canary; deploy the stack again after "ctl service promote %s"`, service)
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
		seq.streams().Warn("service " + a.service + " is not deployed, because it depends on " + canary + ", which" + hasCanary(canary))
	}
}
