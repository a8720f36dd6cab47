package explain

import (
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/phrase/hostfault"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// publishedPorts returns the ports of a service in both modes.
func (e *explainer) publishedPorts(svc *modelv1.Service) []*modelv1.PublishedPort {
	return slices.Concat(svc.GetSpec().GetPorts(), e.snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate().GetHostPorts())
}

// unavailablePorts adds the published ports of a service that processes of hosts have, or that firewalls close.
func (e *explainer) unavailablePorts(svc *modelv1.Service, tasks []*store.Task) {
	ports := e.publishedPorts(svc)
	publishes := func(port string) bool {
		return slices.ContainsFunc(ports, func(p *modelv1.PublishedPort) bool { return portspec.Of(p).WithProtocol() == port })
	}
	closedOn := map[id.ID][]string{}
	withTasks := nodesWithNetworks(e.snap, tasks) // networks names those that do not answer
	for _, node := range nodesToCheck(e.snap, svc, tasks) {
		if text := e.silent[node]; text != "" && !slices.Contains(withTasks, node) {
			service := svc.GetSpec().GetName()
			e.add(rankDegraded, fmt.Sprintf("%s: its ports were not checked on node %s", service, e.nodeName(node)), "ctl explain "+service, text)
		}
		for _, text := range e.faults[node] {
			if kept, is := hostfault.ParseKeptPort(text); is && publishes(kept.Port) {
				e.keptPort(svc.GetSpec().GetName(), node, kept)
			}
			if closed, is := hostfault.ParseClosedPort(text); is && publishes(closed.Port) {
				closedOn[node] = append(closedOn[node], closed.Port)
			}
		}
	}
	e.closedPorts(svc.GetSpec().GetName(), closedOn)
}

// withoutPortFaults returns the faults of a node that concern all its tasks.
func withoutPortFaults(faults []string) []string {
	return slices.DeleteFunc(slices.Clone(faults), func(text string) bool {
		_, isKept := hostfault.ParseKeptPort(text)
		return isKept || isClosedPort(text)
	})
}

func isClosedPort(fault string) bool {
	_, is := hostfault.ParseClosedPort(fault)
	return is
}

// nodesToCheck returns up to maxCheckedNodes nodes: those of the tasks, and then others on which a process or a firewall can keep
// clients from a port of the service.
func nodesToCheck(snap *store.Snapshot, svc *modelv1.Service, tasks []*store.Task) []id.ID {
	nodes := nodesWithNetworks(snap, tasks)
	if len(svc.GetSpec().GetPorts()) == 0 {
		return nodes
	}
	ofTeam := snap.TeamOfService(id.Of(svc.GetId())) != nil
	for n := range snap.Nodes() {
		mayRefuse := ofTeam || n.GetDescription().GetInputFirewall() != "" || nodefault.Has(n, nodefault.PortsClosed)
		if x := id.Of(n.GetId()); mayRefuse && len(nodes) < maxCheckedNodes && lookup.IsReady(n) && !slices.Contains(nodes, x) {
			nodes = append(nodes, x)
		}
	}
	return nodes
}

func (e *explainer) keptPort(service string, node id.ID, p hostfault.KeptPort) {
	evidence := []string{
		"a process of the host listens on it, and gets the connections to its addresses: publish another port",
		"an admin sees the process with: ctl explain " + e.nodeRef(node),
	}
	e.add(rankDegraded, fmt.Sprintf("%s: port %s is not available on node %s", service, p.Port, e.nodeName(node)), "ctl service inspect --pretty "+service, evidence...)
}

// closedPorts adds only a note, because operators often open a port on some nodes only.
func (e *explainer) closedPorts(service string, portsOn map[id.ID][]string) {
	var evidence []string
	for node, ports := range portsOn {
		evidence = append(evidence, fmt.Sprintf("the firewall of %s admits nobody to %s", e.nodeName(node), portspec.ShortList(ports)))
	}
	if slices.Sort(evidence); len(evidence) > 0 {
		e.add(rankNoted, service+": firewalls close its published ports", "ctl host check", append(evidence, "on these nodes, this prints how to open the ports")...)
	}
}
