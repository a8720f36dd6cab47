package floating

import (
	"slices"

	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// FailingAddresses returns the addresses that lack a holder, or at which a holder refuses a host port of a service with running tasks.
func FailingAddresses(snap *store.Snapshot) (failing []string) {
	addresses := snap.Cluster().GetFloatingAddresses()
	var publishers []Publisher
	if slices.ContainsFunc(addresses, floatingspec.IsAnnounced) {
		for svc := range snap.Services() {
			if p := PublisherOf(snap, svc); len(p.Revisions) > 0 && !svc.GetRemoving() {
				publishers = append(publishers, p)
			}
		}
	}
	for _, a := range addresses {
		if LacksHolder(snap, a) || refusesAnyPort(snap, a, publishers) {
			failing = append(failing, a.GetAddress())
		}
	}
	return failing
}

// LacksHolder reports whether an address should be announced, but no ready node holds it.
func LacksHolder(snap *store.Snapshot, a *modelv1.FloatingAddress) bool {
	return floatingspec.IsAnnounced(a) && len(floatingspec.Holders(snap.Nodes(), a.GetAddress())) == 0
}

func refusesAnyPort(snap *store.Snapshot, a *modelv1.FloatingAddress, publishers []Publisher) bool {
	decision := HostPortsOf(snap, a)
	for _, holder := range floatingspec.Holders(snap.Nodes(), a.GetAddress()) {
		for _, p := range publishers {
			for _, r := range p.Revisions {
				if decision.Reach(p.Service, r) == Forwarded && len(decision.Refused(holder, p, r.GetTemplate().GetHostPorts())) > 0 {
					return true
				}
			}
		}
	}
	return false
}

// A Publisher is a service with what can answer at its host ports.
type Publisher struct {
	Service id.ID
	// Running contains the available tasks of all revisions.
	Running []*store.Task
	// Revisions contains the revisions of the running tasks, or else the target revision. It omits a revision without host ports.
	Revisions []*modelv1.Revision
}

// PublisherOf returns the Publisher of a service.
func PublisherOf(snap *store.Snapshot, svc *modelv1.Service) Publisher {
	p := Publisher{Service: id.ID(svc.GetId())}
	var numbers []uint64
	for t := range snap.TasksByService(p.Service) {
		if snap.Node(t.Node).GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN { // a pinned task stays there
			continue
		}
		if isRunning(t) {
			numbers = append(numbers, t.Revision)
		}
		if t.Available() {
			p.Running = append(p.Running, t)
		}
	}
	if len(numbers) == 0 {
		numbers = []uint64{svc.GetTarget()}
	}
	slices.Sort(numbers)
	for _, number := range slices.Compact(numbers) {
		if r := snap.Revision(p.Service, number); len(r.GetTemplate().GetHostPorts()) > 0 {
			p.Revisions = append(p.Revisions, r)
		}
	}
	return p
}

func isRunning(t *store.Task) bool {
	return t.Desired == taskstate.Running && t.Observed == taskstate.Running
}

// Refused returns those of the ports at which a holder refuses clients, although the service has running tasks. The ports must
// belong to a revision with the reach [Forwarded].
func (h *HostPorts) Refused(holder *modelv1.Node, p Publisher, ports []*modelv1.PublishedPort) []*modelv1.PublishedPort {
	if len(p.Running) == 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(ports), func(port *modelv1.PublishedPort) bool {
		return len(h.Rivals(p.Service, portspec.Of(port))) == 0 || h.runsTaskWithPort(holder, portspec.Of(port))
	})
}

// runsTaskWithPort reports whether a node has a running task of any service with a host port.
func (h *HostPorts) runsTaskWithPort(n *modelv1.Node, port portspec.Port) bool {
	isPort := func(p *modelv1.PublishedPort) bool { return portspec.Of(p) == port }
	for t := range h.snap.TasksByNode(id.ID(n.GetId())) {
		template := h.snap.Revision(t.Service, t.Revision).GetTemplate()
		if t.Available() && len(template.GetNetworks()) > 0 && slices.ContainsFunc(template.GetHostPorts(), isPort) {
			return true
		}
	}
	return false
}

// LacksOnlySubnet reports whether the constraints of an address and of a revision both allow a node, but the node does not report
// the subnet of the address. Such a node is on another LAN or has lost its carrier, and the state does not show which.
func (h *HostPorts) LacksOnlySubnet(n *modelv1.Node, a *modelv1.FloatingAddress, service id.ID, r *modelv1.Revision) bool {
	required := requirementsOf(a)
	if membershipObstacle(n) != "" || required.constraintObstacle(n) != "" {
		return false
	}
	inSubnet := floatingspec.SubnetOf(n.GetDescription().GetSubnets(), required.ip).IsValid()
	return !inSubnet && h.reachOn([]schedule.Node{schedule.NodeOf(n)}, service, r) == Forwarded
}
