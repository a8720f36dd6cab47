package control

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/orchestrate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Only an explicit "from" changes which clients may connect to a port. A request without it keeps the limit, and so does every
// rollback, because the current, the previous and the target revision of a service have the same clients for a port.

// keepPortLimits keeps the limits that the request omits, and removes those for which it has from=all.
func (a *admission) keepPortLimits() error {
	old := a.old.GetSpec().GetPorts()
	if a.template != nil { // the current revision can have a port that an unfinished update removes
		old = slices.Concat(old, a.running.GetHostPorts(), a.templateOf(a.old.GetCurrent()).GetHostPorts())
	}
	ports := portspec.All(a.spec, a.template)
	if kept := portspec.KeepLimits(old, ports); len(kept) > 0 {
		a.warnOfService(portspec.KeptWarning(kept, "from=all in ctl service update --publish-add"))
	}
	if opened := portspec.RemoveLimits(old, ports); len(opened) > 0 {
		a.warnOfService("all clients can now connect to " + portspec.List(opened) + ", also after a rollback")
	}
	return nil
}

// limitFallback returns the revision to which a failed update to template returns, if that must differ from the usual one.
// It stores a copy of the usual one with the clients of template. The number is 0 if no revision can enforce the limits.
func (a *admission) limitFallback(template *modelv1.TaskTemplate) (number uint64, differs bool, err error) {
	if servicemode.IsJob(a.svc.GetSpec()) {
		return 0, false, nil
	}
	usual := a.templateOf(orchestrate.Baseline(a.svc))
	ports, differs := portspec.WithLimitsOf(portspec.All(a.svc.GetSpec(), template), usual.GetHostPorts())
	if !differs {
		return 0, false, nil
	}
	if len(usual.GetNetworks()) == 0 {
		a.warnOfService("its present tasks use the network of their hosts, so they stay open to all clients until they end, and you cannot roll this update back")
		return 0, true, nil
	}
	limited := proto.CloneOf(usual)
	limited.HostPorts = ports
	number, err = a.putRevision(&modelv1.Revision{Template: limited})
	return number, true, err
}

// warnOfLimits says that a rollback keeps the limits, and names the ports that bypass a limit and the nodes on which a changed limit does not work as it should.
func (a *admission) warnOfLimits() error {
	ports := portspec.All(a.svc.GetSpec(), a.templateOf(a.svc.GetTarget()))
	_, limited := portspec.SplitLimited(ports)
	if len(limited) == 0 {
		return nil
	}
	if open := portspec.Bypasses(ports); len(open) > 0 {
		a.warnOfService("all clients still reach the target of a limited port through " + portspec.List(open) + "; limit or remove each such port")
	}
	if a.origin == rollback {
		a.warnOfService(portspec.DescribeLimits(limited) + ", because a rollback does not change the clients of a port")
		return nil
	}
	old := portspec.All(a.old.GetSpec(), a.running)
	_, hadLimits := portspec.SplitLimited(old)
	if slices.EqualFunc(hadLimits, limited, func(x, y *modelv1.PublishedPort) bool { return proto.Equal(x, y) }) {
		return nil
	}
	older, absent := lookup.NodesWithoutLimits(a.tx.Snapshot)
	if len(older) > 0 {
		a.warnOfService(fmt.Sprintf("nodes with an older version do not serve %s, and their tasks do not get its connections; upgrade %s",
			portspec.List(limited), display.SomeNodeNames(older)))
	}
	if _, changes := portspec.WithLimitsOf(limited, old); changes && len(absent) > 0 {
		a.warnOfService("nodes that are not ready can serve the previous clients until they reach a manager: " + display.SomeNodeNames(absent))
	}
	return nil
}

func (a *admission) warnOfService(text string) {
	a.warnings = append(a.warnings, "service "+a.name+": "+text)
}
