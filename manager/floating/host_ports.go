package floating

import (
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// HostPorts decides which ports with mode=host one floating address forwards to the tasks of other nodes.
//
// Invariants: the address forwards a port only to tasks that their constraints would let answer there anyway, and to at most one
// service. The decision does not depend on tasks or on the health of nodes, so a failure never gives a port to another service.
type HostPorts struct {
	snap        *store.Snapshot
	unannounced bool
	// entries contains the nodes at which the clients of the address can arrive, and others the remaining ones.
	entries, others []schedule.Node
	// contenders contains the services that publish a port and may run on an entry. The value is true if they run nowhere else.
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
	// OnlyLocal tasks answer only the connections that arrive at their own node. The address is unannounced, and their constraints exclude
	// a node. The network may route the address only to the excluded nodes, so the tasks can be internal.
	OnlyLocal
	// HostNetwork tasks are processes of their host, which a floating address does not serve.
	HostNetwork
)

// HostPortsOf returns the decision for an address.
func HostPortsOf(snap *store.Snapshot, a *modelv1.FloatingAddress) *HostPorts {
	h := &HostPorts{snap: snap, unannounced: a.GetUnannounced(), contenders: map[portspec.Port]map[id.ID]bool{}}
	required := requirementsOf(a)
	for n := range snap.Nodes() {
		switch {
		case membershipObstacle(n) != "":
		case h.unannounced || required.placeObstacle(n) == "":
			h.entries = append(h.entries, schedule.NodeOf(n))
		default:
			h.others = append(h.others, schedule.NodeOf(n))
		}
	}
	for svc := range snap.Services() {
		if x, err := id.FromBytes(svc.GetId()); err == nil && !svc.GetRemoving() {
			h.addContender(x, snap.Revision(x, svc.GetCurrent()))
			h.addContender(x, snap.Revision(x, svc.GetTarget()))
		}
	}
	return h
}

func (h *HostPorts) addContender(service id.ID, r *modelv1.Revision) {
	ports := r.GetTemplate().GetHostPorts()
	if len(ports) == 0 {
		return
	}
	if reach := h.Reach(service, r); reach == Internal || reach == HostNetwork {
		return
	}
	onlyOnEntries := !slices.ContainsFunc(h.others, h.allowedBy(service, r))
	for _, p := range ports {
		port := portspec.Of(p)
		if h.contenders[port] == nil {
			h.contenders[port] = map[id.ID]bool{}
		}
		was, known := h.contenders[port][service]
		h.contenders[port][service] = onlyOnEntries && (was || !known)
	}
}

// allowedBy returns a function that reports whether a node satisfies the constraints of a revision and of its team.
func (h *HostPorts) allowedBy(service id.ID, r *modelv1.Revision) func(schedule.Node) bool {
	g, err := schedule.GroupOf(service, r, h.snap.TeamOfService(service))
	return func(n schedule.Node) bool { return err == nil && g.ViolatedConstraint(&n) == "" }
}

// Reach returns whether the tasks of a revision can answer at the address.
func (h *HostPorts) Reach(service id.ID, r *modelv1.Revision) Reach {
	allows := h.allowedBy(service, r)
	switch {
	case len(r.GetTemplate().GetNetworks()) == 0:
		return HostNetwork
	case !slices.ContainsFunc(h.entries, allows):
		return Internal
	case h.unannounced && slices.ContainsFunc(h.entries, func(n schedule.Node) bool { return !allows(n) }):
		return OnlyLocal
	}
	return Forwarded
}

// Rivals returns the other services that keep the address from forwarding a port to a service, in the order of their ids. A service
// that runs only on possible holders has priority over those that can also run elsewhere. Among equals, none gets the port.
func (h *HostPorts) Rivals(service id.ID, port portspec.Port) []id.ID {
	all := h.contenders[port]
	return slices.DeleteFunc(slices.SortedFunc(maps.Keys(all), id.Compare), func(x id.ID) bool { return x == service || all[service] && !all[x] })
}

// Forwarded returns the host ports of a revision that the address forwards to its tasks.
func (h *HostPorts) Forwarded(service id.ID, r *modelv1.Revision) []*modelv1.PublishedPort {
	all := r.GetTemplate().GetHostPorts()
	if len(all) == 0 || h.Reach(service, r) != Forwarded {
		return nil
	}
	ports := slices.DeleteFunc(slices.Clone(all), func(p *modelv1.PublishedPort) bool { return len(h.Rivals(service, portspec.Of(p))) > 0 })
	if h.unannounced && len(ports) < len(all) { // without candidates, no node would serve the other ports of a task that has a decision
		return nil
	}
	return ports
}

// Forwards reports whether a node takes part in the forwarding of host ports. An older agent neither sends such connections nor
// accepts them, and an older manager does not tell its agents about them.
func Forwards(snap *store.Snapshot, n *modelv1.Node) bool {
	return min(snap.FeatureLevel(), featurelevel.OfNode(n.GetDescription())) >= featurelevel.Sixth
}

// ForwardsTo reports whether a floating address forwards a host port to the tasks of a revision.
func ForwardsTo(snap *store.Snapshot, service id.ID, r *modelv1.Revision) bool {
	if snap.FeatureLevel() < featurelevel.Sixth || len(r.GetTemplate().GetHostPorts()) == 0 {
		return false
	}
	return slices.ContainsFunc(snap.Cluster().GetFloatingAddresses(), func(a *modelv1.FloatingAddress) bool {
		return len(HostPortsOf(snap, a).Forwarded(service, r)) > 0
	})
}
