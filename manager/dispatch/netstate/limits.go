package netstate

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Limited ports travel in fields of their own, which an older agent ignores. So that agent does not serve them, also not from the
// copy on its disk after a downgrade.

// hostPortsOf returns the host ports of a revision with the clients that its service admits now. So a new limit applies at once,
// also to the tasks that an update has not reached.
func hostPortsOf(snap *store.Snapshot, service id.ID, revision uint64) []*modelv1.PublishedPort {
	ports := snap.Revision(service, revision).GetTemplate().GetHostPorts()
	if len(ports) == 0 || !hasLimits(snap, service) {
		return ports
	}
	ports, _ = limitsOf(snap, service).Apply(ports)
	return ports
}

// limitsOf returns the limits of a service. Its current revision can have a port that an unfinished update removes.
func limitsOf(snap *store.Snapshot, service id.ID) portspec.Limits {
	svc := snap.Service(service)
	return portspec.LimitsOf(portspec.All(svc.GetSpec(), snap.Revision(service, svc.GetTarget()).GetTemplate()),
		snap.Revision(service, svc.GetCurrent()).GetTemplate())
}

// hasHostPorts reports whether a task, which may be nil, has ports of its node.
func hasHostPorts(t *dispatchv1.NetworkTask) bool {
	return len(t.GetHostPorts())+len(t.GetLimitedHostPorts()) > 0
}

// hasPorts reports whether a service, which may be nil, has ports of every node.
func hasPorts(svc *dispatchv1.NetworkService) bool {
	return len(svc.GetPorts())+len(svc.GetLimitedPorts()) > 0
}

// hasLimits reports whether a service or one of its revisions has a limited port.
func hasLimits(snap *store.Snapshot, service id.ID) bool {
	for r := range snap.Revisions(service) {
		if slices.ContainsFunc(r.GetTemplate().GetHostPorts(), portspec.IsLimited) {
			return true
		}
	}
	return slices.ContainsFunc(snap.Service(service).GetSpec().GetPorts(), portspec.IsLimited)
}

// readLimits updates n.limited, and reports whether the objects of the service's tasks can have changed with its limits.
func (n *Networks) readLimits(snap *store.Snapshot, service id.ID) bool {
	was, is, before := n.limited[service], hasLimits(snap, service), len(n.limited)
	if is {
		n.limited[service] = true
	} else {
		delete(n.limited, service)
	}
	if (before == 0) != (len(n.limited) == 0) {
		n.hasHosts, n.changed = true, true // the sessions begin or cease to send the hosts
		n.readHosts(snap)
	}
	return was || is
}

// addLimitsOfHost completes the content of an object, if that is a host and the swarm has a limited port. A task counts before it
// runs, so that the other nodes refuse their containers by the time that its port opens.
func (n *Networks) addLimitsOfHost(snap *store.Snapshot, k objectKey, content proto.Message) {
	m, _ := content.(*dispatchv1.NetworkHost)
	if m == nil || len(n.limited) == 0 {
		return
	}
	node := snap.Node(k.id)
	m.Older = featurelevel.HasOlderAgent(node, featurelevel.Floor) // its containers still run, and can connect from its address
	for t := range snap.TasksByNode(k.id) {
		if t.Terminal() || t.Held() || len(t.Attachments) == 0 {
			continue
		}
		for _, p := range hostPortsOf(snap, t.Service, t.Revision) {
			isAtNodeAddresses := portspec.IsLimited(p) && !portspec.IsLoopbackOnly(p)
			if isAtNodeAddresses && !slices.Contains(node.GetDescription().GetKeptPorts(), portspec.Of(p).String()) {
				m.LimitedPorts = append(m.LimitedPorts, &modelv1.PublishedPort{Published: p.GetPublished(), Target: p.GetTarget(), Protocol: p.GetProtocol()})
			}
		}
	}
}

// forLimits returns the sets that a node needs for limited ports, in addition to those that it has: the hosts of all nodes.
func (n *Networks) forLimits(has nodeNetworks) nodeNetworks {
	hosts := networkScope{kind: withTeams}
	if len(n.limited) == 0 || len(has) == 0 || slices.ContainsFunc(has, func(v nodeNetwork) bool { return v.scope == hosts }) {
		return nil
	}
	return nodeNetworks{{hosts, n.sets[hosts]}}
}
