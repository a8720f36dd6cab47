package control

import (
	"cmp"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Only an explicit "from" changes which clients may connect to a port of the containers. A request without it keeps the limit. So
// does every rollback, because each revision that can become the target already has the clients of the present one.

// keepPortLimits keeps the limits that the request omits, and removes those for which it has from=all.
func (a *admission) keepPortLimits() error {
	limits := portspec.LimitsOf(portspec.All(a.old.GetSpec(), a.running),
		a.templateOf(a.old.GetCurrent()), a.templateOf(a.old.GetPrevious()), a.templateOf(a.old.GetPreviousRelease()))
	ports := portspec.All(a.spec, a.template)
	if kept := limits.Keep(ports); len(kept) > 0 {
		a.warnOfService(portspec.KeptWarning(kept, "from=all in ctl service update --publish-add"))
	}
	if opened := limits.Remove(ports); len(opened) > 0 {
		a.warnOfService("all clients can now connect to " + portspec.List(opened) + ", also after a rollback")
	}
	return nil
}

// adaptEarlierRevisions replaces each revision to which the service can return by one that fits its present ports.
func (a *admission) adaptEarlierRevisions() (err error) {
	target := a.svc.GetTarget()
	adapted := map[uint64]uint64{0: 0, target: target}
	for _, number := range []uint64{a.svc.GetPreviousRelease(), a.svc.GetPrevious(), a.svc.GetCurrent()} {
		if _, done := adapted[number]; !done {
			if adapted[number], err = a.adaptRevision(number, a.templateOf(target)); err != nil {
				return err
			}
		}
	}
	if a.svc.GetPrevious() != 0 && adapted[a.svc.GetPrevious()] == 0 {
		a.warnOfService("its previous revision uses the network of the hosts, where from cannot work, so you cannot roll back to it; its tasks stay open to all clients until they end")
	}
	a.svc.Current = cmp.Or(adapted[a.svc.GetCurrent()], a.svc.GetCurrent()) // a service always has one
	a.svc.Previous, a.svc.PreviousRelease = adapted[a.svc.GetPrevious()], adapted[a.svc.GetPreviousRelease()]
	return nil
}

// adaptRevision returns the revision that takes the place of an earlier one while the service has the template target: the same
// one, a copy with other host ports that it stores, or 0 if the service must not return to it.
func (a *admission) adaptRevision(number uint64, target *modelv1.TaskTemplate) (uint64, error) {
	earlier := a.templateOf(number)
	switch adapted := portspec.ForRollback(earlier, a.svc.GetSpec(), target); adapted {
	case nil:
		return 0, nil
	case earlier:
		return number, nil
	default:
		return a.putRevision(&modelv1.Revision{Template: adapted})
	}
}

// warnOfLimits says that a rollback keeps the limits, and names the nodes on which a changed limit does not work.
func (a *admission) warnOfLimits() error {
	_, limited := portspec.SplitLimited(portspec.All(a.svc.GetSpec(), a.templateOf(a.svc.GetTarget())))
	if len(limited) == 0 {
		return nil
	}
	if a.origin == rollback {
		a.warnOfService(portspec.DescribeLimits(limited) + ", because a rollback does not change the clients of a port")
		return nil
	}
	_, changesClients := portspec.LimitsOf(limited).Apply(portspec.All(a.old.GetSpec(), a.running))
	if absent := lookup.NodesWithoutLimits(a.tx.Snapshot); changesClients && len(absent) > 0 {
		a.warnOfService(phrase.LimitDoesNotWork.With("nodes that are not ready can serve the previous clients until they reach a manager: " + display.SomeNodeNames(absent)))
	}
	return nil
}

func (a *admission) warnOfService(text string) {
	a.warnings = append(a.warnings, "service "+a.name+": "+text)
}
