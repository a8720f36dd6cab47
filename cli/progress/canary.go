package progress

import (
	"fmt"

	"github.com/skep-project/skep/internal/rollout"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// canaries returns the number of canaries that the goal waits for, or 0 if it waits for all slots.
func (v *View) canaries() uint64 {
	if r := rollout.Of(v.service.GetService()); v.goal.Update && r.InProgress {
		return r.Canaries
	}
	return 0
}

// spared reports whether the goal does not wait for the slot of t, because it is no canary.
func (v *View) spared(_ string, t currentTask) bool {
	return v.canaries() > 0 && !v.hasTargetRevision(t.GetTask())
}

// overtaken returns an error if the service has converged on a revision that the goal excludes.
func (v *View) overtaken(r Report) error {
	if want, got := v.goal.Revision, v.service.GetService().GetTarget(); r.Converged && want != 0 && got != want {
		return fmt.Errorf("another update or a rollback has replaced revision %d with %d", want, got)
	}
	return nil
}

// promotionText returns the next step for a service whose canaries have passed their monitoring, or "".
func promotionText(svc *modelv1.Service) string {
	if !rollout.Of(svc).AwaitsPromotion {
		return ""
	}
	return "canaries wait for: ctl service promote " + svc.GetSpec().GetName()
}

// HasCanaries reports whether the update of the service with the name needed a promotion at the last read.
func (g *Group) HasCanaries(name string) bool {
	m := g.byName[name]
	return m != nil && rollout.Of(m.view.service.GetService()).Canaries > 0
}
