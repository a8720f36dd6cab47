package floating

import (
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// HostPorts decides which ports with mode=host one floating address forwards to the tasks of other nodes.
//
// Invariants: the address forwards a port only to tasks that their constraints would let answer there anyway, and to at most one
// service. The decision does not depend on tasks or on the state of nodes. A node that loses its subnet can close a port, but cannot
// open one or give it to another service.
type HostPorts struct {
	snap *store.Snapshot
	// holders contains the nodes that may hold the address.
	holders []schedule.Node
	// contenders contains the services that publish a port, and may run on a node that satisfies the constraints of the address. The
	// subnets of that node do not count, because a node does not report the subnet of a link without a carrier.
	contenders map[portspec.Port]map[id.ID]bool
}

// A Reach states whether the tasks of a revision can answer at a floating address.
type Reach uint8

// The values of Reach.
const (
	// Forwarded tasks get the connections to the ports that their service does not share with a rival.
	Forwarded Reach = iota
	// Internal tasks have constraints that allow no node which may hold the address.
	Internal
	// HostNetwork tasks are processes of their host, which a floating address does not serve.
	HostNetwork
)

// HostPortsOf returns the decision for an address. No node holds an unannounced address, so such an address does not forward any port.
func HostPortsOf(snap *store.Snapshot, a *modelv1.FloatingAddress) *HostPorts {
	return decideHostPorts(snap, a, slices.Collect(snap.Nodes()), currentAndTarget)
}

// A revisionChoice returns the numbers of the revisions of a service that count for a decision.
type revisionChoice func(id.ID, *modelv1.Service) []uint64

func currentAndTarget(_ id.ID, svc *modelv1.Service) []uint64 {
	return []uint64{svc.GetCurrent(), svc.GetTarget()}
}

// decideHostPorts is like HostPortsOf, for the given nodes and revisions.
func decideHostPorts(snap *store.Snapshot, a *modelv1.FloatingAddress, nodes []*modelv1.Node, revisions revisionChoice) *HostPorts {
	h := &HostPorts{snap: snap, contenders: map[portspec.Port]map[id.ID]bool{}}
	if a.GetUnannounced() {
		return h
	}
	required := requirementsOf(a)
	var matching []schedule.Node
	for _, n := range nodes {
		if membershipObstacle(n) != "" || required.constraintObstacle(n) != "" {
			continue
		}
		matching = append(matching, schedule.NodeOf(n))
		if required.placeObstacle(n) == "" {
			h.holders = append(h.holders, schedule.NodeOf(n))
		}
	}
	for svc := range snap.Services() {
		if x, err := id.FromBytes(svc.GetId()); err == nil && !svc.GetRemoving() {
			for _, number := range revisions(x, svc) {
				h.addContender(x, snap.Revision(x, number), matching)
			}
		}
	}
	return h
}

func (h *HostPorts) addContender(service id.ID, r *modelv1.Revision, nodes []schedule.Node) {
	ports := r.GetTemplate().GetHostPorts()
	if len(ports) == 0 || h.reachOn(nodes, service, r) != Forwarded {
		return
	}
	for _, p := range ports {
		port := portspec.Of(p)
		if h.contenders[port] == nil {
			h.contenders[port] = map[id.ID]bool{}
		}
		h.contenders[port][service] = true
	}
}

// Reach returns whether the tasks of a revision can answer at the address.
func (h *HostPorts) Reach(service id.ID, r *modelv1.Revision) Reach {
	return h.reachOn(h.holders, service, r)
}

// reachOn is like Reach, as if the given nodes were those that may hold the address. The constraints of the service's team count too.
func (h *HostPorts) reachOn(nodes []schedule.Node, service id.ID, r *modelv1.Revision) Reach {
	if len(r.GetTemplate().GetNetworks()) == 0 {
		return HostNetwork
	}
	g, err := schedule.GroupOf(service, r, h.snap.TeamOfService(service))
	if err != nil || !slices.ContainsFunc(nodes, func(n schedule.Node) bool { return g.ViolatedConstraint(&n) == "" }) {
		return Internal
	}
	return Forwarded
}

// Rivals returns the other services that keep the address from forwarding a port to a service, in the order of their ids.
func (h *HostPorts) Rivals(service id.ID, port portspec.Port) []id.ID {
	return slices.DeleteFunc(slices.SortedFunc(maps.Keys(h.contenders[port]), id.Compare), func(x id.ID) bool { return x == service })
}

// Forwarded returns the host ports of a revision that the address forwards to its tasks.
func (h *HostPorts) Forwarded(service id.ID, r *modelv1.Revision) []*modelv1.PublishedPort {
	all := r.GetTemplate().GetHostPorts()
	if len(all) == 0 || h.Reach(service, r) != Forwarded {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(all), func(p *modelv1.PublishedPort) bool { return len(h.Rivals(service, portspec.Of(p))) > 0 })
}

// ForwardsTo reports whether a floating address forwards a host port to the tasks of a revision.
func ForwardsTo(snap *store.Snapshot, service id.ID, r *modelv1.Revision) bool {
	if len(r.GetTemplate().GetHostPorts()) == 0 {
		return false
	}
	return slices.ContainsFunc(snap.Cluster().GetFloatingAddresses(), func(a *modelv1.FloatingAddress) bool {
		return len(HostPortsOf(snap, a).Forwarded(service, r)) > 0
	})
}
