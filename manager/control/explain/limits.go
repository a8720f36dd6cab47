package explain

import (
	"slices"

	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// unconfirmedPorts adds the nodes on which a port that a change has removed or limited can still be open.
func (e *explainer) unconfirmedPorts(svc *modelv1.Service) {
	if nodes := lookup.UnconfirmedNodes(e.snap, svc); len(nodes) > 0 {
		e.add(rankDegraded, svc.GetSpec().GetName()+": a removed or limited port can still be open on "+display.SomeNodeNames(nodes),
			"ctl explain "+display.NodeRef(nodes[0]), "a node closes the port when it reaches a manager; a removed port with mode=host stays open until its task is replaced")
	}
}

// limitedPorts adds who may connect to the limited ports of a service.
func (e *explainer) limitedPorts(svc *modelv1.Service) {
	_, limited := portspec.SplitLimited(e.publishedPorts(svc))
	if len(limited) == 0 {
		return
	}
	name := svc.GetSpec().GetName()
	absent := lookup.NodesWithoutLimits(e.snap)
	evidence := []string{"the nodes refuse all other clients, and containers in any case"}
	if len(absent) > 0 {
		evidence = append(evidence, "nodes that are not ready can have an earlier limit, or none: "+display.SomeNodeNames(absent))
	}
	inspect := "ctl service inspect --pretty " + name
	if guarded := slices.DeleteFunc(slices.Clone(limited), portspec.AdmitsEveryone); len(guarded) > 0 {
		e.add(rankNoted, name+": "+portspec.DescribeLimits(guarded), inspect, evidence...)
	}
	if open := slices.DeleteFunc(slices.Clone(limited), func(p *modelv1.PublishedPort) bool { return !portspec.AdmitsEveryone(p) }); len(open) > 0 {
		e.add(rankNoted, name+": all machines can connect to "+portspec.List(open), inspect,
			"from includes every address of IPv4 or IPv6, so it keeps out only containers and a family that it omits")
	}
}
