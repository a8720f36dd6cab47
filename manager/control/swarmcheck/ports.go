package swarmcheck

import (
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// openPorts returns the services with ports for all clients on a node whose firewall denies input, and whose ports do not
// obey it yet. The operator of such a node can believe that the firewall closes them. There is no command, because only the operator knows the clients.
func openPorts(snap *store.Snapshot) (found weaknesses) {
	var guarded []*modelv1.Node
	for n := range snap.Nodes() {
		obeys := min(snap.FeatureLevel(), featurelevel.OfNode(n.GetDescription())) >= featurelevel.Seventh
		if n.GetDescription().GetInputFirewall() != "" && !obeys {
			guarded = append(guarded, n)
		}
	}
	if len(guarded) == 0 {
		return nil
	}
	for svc := range snap.Services() {
		ports, nodes := openPortsOf(snap, svc, guarded)
		if len(ports) == 0 || svc.GetRemoving() {
			continue
		}
		detail := fmt.Sprintf("all clients can connect to %s, although %s on %s denies input", portspec.List(ports), nodes[0].GetDescription().GetInputFirewall(), display.NodeName(nodes[0]))
		if len(nodes) > 1 {
			detail += fmt.Sprintf(", as do the firewalls of %s", count(len(nodes)-1, "more node"))
		}
		found = append(found, weakness(svc.GetSpec().GetName(), detail+"; add from=RANGE with --publish-add, or skip a service that is public")...)
	}
	return found
}

// openPortsOf returns the ports for all clients that some of the given nodes serve, and these nodes.
func openPortsOf(snap *store.Snapshot, svc *modelv1.Service, among []*modelv1.Node) (ports []*modelv1.PublishedPort, nodes []*modelv1.Node) {
	x, _ := id.FromBytes(svc.GetId()) // the store has validated it
	if ports = forEveryone(svc.GetSpec().GetPorts()); len(ports) > 0 {
		nodes = among
	}
	target := snap.Revision(x, svc.GetTarget())
	onHosts := forEveryone(target.GetTemplate().GetHostPorts())
	if len(onHosts) == 0 || len(target.GetTemplate().GetNetworks()) == 0 { // input rules apply to the network of the host
		return ports, nodes
	}
	serving := among
	if !floating.ForwardsTo(snap, x, target) {
		serving = nodesWithTasks(snap, x, among)
	}
	if len(serving) == 0 {
		return ports, nodes
	}
	if len(nodes) == 0 {
		nodes = serving
	}
	return slices.Concat(ports, onHosts), nodes
}

func forEveryone(ports []*modelv1.PublishedPort) []*modelv1.PublishedPort {
	return slices.DeleteFunc(slices.Clone(ports), func(p *modelv1.PublishedPort) bool { return !portspec.AdmitsEveryone(p) })
}

// nodesWithTasks returns those of the given nodes that have a task of a service.
func nodesWithTasks(snap *store.Snapshot, service id.ID, among []*modelv1.Node) []*modelv1.Node {
	used := map[string]bool{}
	for t := range snap.TasksByService(service) {
		if !t.Terminal() {
			used[string(t.Node.Bytes())] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(among), func(n *modelv1.Node) bool { return !used[string(n.GetId())] })
}
