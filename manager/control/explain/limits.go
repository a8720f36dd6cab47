package explain

import (
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// limitedPorts adds who may connect to the limited ports of a service, and the nodes that do not serve them.
func (e *explainer) limitedPorts(svc *modelv1.Service, tasks []*store.Task) {
	_, limited := portspec.SplitLimited(e.publishedPorts(svc))
	if len(limited) == 0 {
		return
	}
	name := svc.GetSpec().GetName()
	older, absent := lookup.NodesWithoutLimits(e.snap)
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
	if len(older) == 0 {
		return
	}
	evidence = []string{"a limited port also refuses their addresses, because their containers can connect from these addresses"}
	for _, t := range tasks {
		isItsNode := func(n *modelv1.Node) bool { return idOf(n.GetId()) == t.Node }
		if !t.Terminal() && len(evidence) <= display.MaxNames && slices.ContainsFunc(older, isItsNode) {
			evidence = append(evidence, fmt.Sprintf("%s on %s does not get the connections", display.TaskName(e.snap, t), e.nodeName(t.Node)))
		}
	}
	cause := fmt.Sprintf("%s: nodes with an older version do not serve %s: %s", name, portspec.List(limited), display.SomeNodeNames(older))
	e.add(rankDegraded, cause, "ctl machine upgrade "+e.nodeRef(idOf(older[0].GetId())), evidence...)
}
