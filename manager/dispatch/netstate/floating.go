package netstate

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// floatingPorts has the values of NetworkTask.floating_ports for the revisions of one service, by their number.
type floatingPorts map[uint64][]*dispatchv1.FloatingPorts

func (p floatingPorts) equal(other floatingPorts) bool {
	return maps.EqualFunc(p, other, func(a, b []*dispatchv1.FloatingPorts) bool {
		return slices.EqualFunc(a, b, func(x, y *dispatchv1.FloatingPorts) bool { return proto.Equal(x, y) })
	})
}

// floatingPortsOf returns the values for the services with host ports. Each announced address has an element, also if it does not
// forward any port. That empty element tells the task's node to close the ports at the address unless the node is a candidate.
// Without an element, the node treats the address like one of its own.
func floatingPortsOf(snap *store.Snapshot) map[id.ID]floatingPorts {
	all := map[id.ID]floatingPorts{}
	for _, a := range snap.Cluster().GetFloatingAddresses() {
		if a.GetUnannounced() {
			continue
		}
		decision := floating.HostPortsOf(snap, a)
		for r := range snap.AllRevisions() {
			if len(r.GetTemplate().GetHostPorts()) == 0 {
				continue
			}
			service, _ := id.FromBytes(r.GetService()) // the store has checked it
			ports, _ := portspec.LimitsOf(hostPortsOf(snap, service, r.GetNumber())).Apply(decision.Forwarded(service, r))
			m := &dispatchv1.FloatingPorts{Address: a.GetAddress()}
			m.Ports, m.LimitedPorts = portspec.SplitLimited(ports)
			if all[service] == nil {
				all[service] = floatingPorts{}
			}
			all[service][r.GetNumber()] = append(all[service][r.GetNumber()], m)
		}
	}
	return all
}

// updateFloatingPorts decides again, and reads the tasks of the services whose ports have changed. A change of any node or service
// can change the ports of another service.
func (n *Networks) updateFloatingPorts(snap *store.Snapshot) {
	was := n.floatingPorts
	n.floatingPorts = floatingPortsOf(snap)
	for service, ports := range n.floatingPorts {
		if !ports.equal(was[service]) {
			n.readTasks(snap, snap.TasksByService(service))
		}
	}
	for service := range was {
		if n.floatingPorts[service] == nil {
			n.readTasks(snap, snap.TasksByService(service))
		}
	}
}

// addFloatingPorts completes the content of an object, if that is a task with host ports.
func (n *Networks) addFloatingPorts(snap *store.Snapshot, k objectKey, content proto.Message) {
	m, _ := content.(*dispatchv1.NetworkTask)
	if !hasHostPorts(m) {
		return
	}
	t := snap.Task(k.id)
	m.FloatingPorts = n.floatingPorts[t.Service][t.Revision]
	if slices.ContainsFunc(m.GetFloatingPorts(), func(p *dispatchv1.FloatingPorts) bool { return len(p.GetPorts())+len(p.GetLimitedPorts()) > 0 }) {
		m.PublishedAddress = publishedAddress(snap, t.Attachments)
	}
}
