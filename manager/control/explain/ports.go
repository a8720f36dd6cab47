package explain

import (
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/id"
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

// keptPorts adds the published ports of a service that processes of hosts have.
func (e *explainer) keptPorts(svc *modelv1.Service, tasks []*store.Task) {
	ports := e.publishedPorts(svc)
	withTasks := nodesWithNetworks(e.snap, tasks) // networks names those that do not answer
	for _, node := range nodesToCheck(e.snap, svc, tasks) {
		if text := e.silent[node]; text != "" && !slices.Contains(withTasks, node) {
			service := svc.GetSpec().GetName()
			e.add(rankDegraded, fmt.Sprintf("%s: its ports were not checked on node %s", service, e.nodeName(node)), "ctl explain "+service, text)
		}
		for _, text := range e.faults[node] {
			kept, _ := hostfault.ParseKeptPort(text)
			if slices.ContainsFunc(ports, func(p *modelv1.PublishedPort) bool { return withProtocol(portspec.Of(p)) == kept.Port }) {
				e.keptPort(svc.GetSpec().GetName(), node, kept)
			}
		}
	}
}

// withoutKeptPorts returns the faults of a node that concern all its tasks.
func withoutKeptPorts(faults []string) []string {
	return slices.DeleteFunc(slices.Clone(faults), func(text string) bool {
		_, isPort := hostfault.ParseKeptPort(text)
		return isPort
	})
}

// nodesToCheck returns up to maxCheckedNodes nodes: those of the tasks, and then others on which a process can have a port of the service.
func nodesToCheck(snap *store.Snapshot, svc *modelv1.Service, tasks []*store.Task) []id.ID {
	nodes := nodesWithNetworks(snap, tasks)
	if len(svc.GetSpec().GetPorts()) == 0 || snap.TeamOfService(id.Of(svc.GetId())) == nil {
		return nodes
	}
	for n := range snap.Nodes() {
		if x := id.Of(n.GetId()); len(nodes) < maxCheckedNodes && lookup.IsReady(n) && !slices.Contains(nodes, x) {
			nodes = append(nodes, x)
		}
	}
	return nodes
}

func withProtocol(p portspec.Port) string {
	if p.UDP {
		return p.String()
	}
	return p.String() + "/tcp"
}

func (e *explainer) keptPort(service string, node id.ID, p hostfault.KeptPort) {
	evidence := []string{
		"a process of the host listens on it, and gets the connections to its addresses: publish another port",
		"an admin sees the process with: ctl explain " + e.nodeRef(node),
	}
	e.add(rankDegraded, fmt.Sprintf("%s: port %s is not available on node %s", service, p.Port, e.nodeName(node)), "ctl service inspect --pretty "+service, evidence...)
}
