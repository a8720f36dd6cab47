package explain

import (
	"context"
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase/hostfault"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// explainKeptPorts adds, for the user of a team, the published ports of a service that processes of hosts have. Other users see
// them among the faults of the nodes.
func (s *Server) explainKeptPorts(ctx context.Context, e *explainer, svc *modelv1.Service, tasks []*store.Task) {
	ports := slices.Concat(svc.GetSpec().GetPorts(), e.snap.Revision(idOf(svc.GetId()), svc.GetTarget()).GetTemplate().GetHostPorts())
	if !e.snap.IsForTeams() || len(ports) == 0 || s.cfg.Group.Contact() != nil {
		return
	}
	nodes := publishingNodes(e.snap, svc, tasks)
	faults, _ := s.networkFaults(ctx, nodes)
	for _, node := range nodes {
		for _, text := range faults[node] {
			kept, _ := hostfault.ParseKeptPort(text)
			if slices.ContainsFunc(ports, func(p *modelv1.PublishedPort) bool { return withProtocol(portspec.Of(p)) == kept.Port }) {
				e.keptPort(svc.GetSpec().GetName(), node, kept)
			}
		}
	}
}

// publishingNodes returns up to maxCheckedNodes nodes with a port of the service, first those of its tasks.
func publishingNodes(snap *store.Snapshot, svc *modelv1.Service, tasks []*store.Task) []id.ID {
	nodes := nodesWithNetworks(snap, tasks)
	if len(svc.GetSpec().GetPorts()) == 0 {
		return nodes
	}
	for n := range snap.Nodes() {
		if x := idOf(n.GetId()); len(nodes) < maxCheckedNodes && lookup.IsReady(n) && !slices.Contains(nodes, x) {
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
	evidence := []string{"a process of the host listens on it, and gets the connections to its addresses: publish another port, or ask an admin"}
	if p.Closed {
		evidence = append(evidence, "the other nodes cannot reach that process while the service has the port with mode=host")
	}
	e.add(rankDegraded, fmt.Sprintf("%s: port %s is not available on node %s", service, p.Port, e.nodeName(node)), "ctl service inspect --pretty "+service, evidence...)
}
