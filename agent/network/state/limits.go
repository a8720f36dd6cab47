package state

import (
	"net/netip"
	"slices"

	"github.com/skep-project/skep/internal/portspec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Limit states which clients may connect to a port.
type Limit struct {
	// Clients contains ranges of both families, in ascending order and without overlaps. Empty: no client may connect.
	Clients []netip.Prefix
}

// newLimit returns the limit for ranges that can overlap. The kernel refuses such ranges.
func newLimit(ranges []netip.Prefix) *Limit {
	slices.SortFunc(ranges, portspec.CompareClients)
	l := &Limit{}
	for _, clients := range ranges {
		if last := len(l.Clients) - 1; last < 0 || !l.Clients[last].Overlaps(clients) {
			l.Clients = append(l.Clients, clients)
		}
	}
	return l
}

// IsLoopbackOnly reports whether only the host itself may connect, at a loopback address. l may be nil.
func (l *Limit) IsLoopbackOnly() bool {
	return l != nil && len(l.Clients) > 0 && !slices.ContainsFunc(l.Clients, func(p netip.Prefix) bool { return !p.Addr().IsLoopback() })
}

// intersect returns the limit for the clients that both admit. l may be nil.
func (l *Limit) intersect(other *Limit) *Limit {
	if l == nil || slices.Equal(l.Clients, other.Clients) {
		return other
	}
	var both []netip.Prefix
	for _, a := range l.Clients {
		for _, b := range other.Clients {
			switch {
			case !a.Overlaps(b):
			case a.Bits() > b.Bits():
				both = append(both, a)
			default:
				both = append(both, b)
			}
		}
	}
	return newLimit(both)
}

// Limits returns the limited ports that this node serves. The address of a key is zero for a port at the node's own addresses.
// While several tasks or services have a port, it admits only the clients that all of them admit.
func (s *State) Limits() map[FloatingPort]*Limit {
	all := map[FloatingPort]*Limit{}
	add := func(address netip.Addr, ports []Port) {
		for _, p := range ports {
			if at := (FloatingPort{address, p.NodePort}); p.Limit != nil {
				all[at] = all[at].intersect(p.Limit)
			}
		}
	}
	for _, svc := range s.Services.All() {
		add(netip.Addr{}, svc.Ports)
	}
	for _, t := range s.Grouped() {
		if s.IsLocal(*t) {
			add(netip.Addr{}, t.HostPorts)
		}
		for address, ports := range t.FloatingPorts {
			if _, serves := s.Floating[address]; serves {
				add(address, ports)
			}
		}
	}
	return all
}

// Accepts reports whether the node of a task accepts the connections that other nodes forward for a port of its service.
func (t Task) Accepts(p Port) bool { return p.Limit == nil || !t.OnOlderNode }

// hasLimitedPorts reports whether one of the objects has a limited port.
func hasLimitedPorts(services []*dispatchv1.NetworkService, tasks []*dispatchv1.NetworkTask, hosts []*dispatchv1.NetworkHost) bool {
	return slices.ContainsFunc(services, func(m *dispatchv1.NetworkService) bool { return len(m.GetLimitedPorts()) > 0 }) ||
		slices.ContainsFunc(tasks, func(m *dispatchv1.NetworkTask) bool { return len(m.GetLimitedHostPorts()) > 0 }) ||
		slices.ContainsFunc(hosts, func(m *dispatchv1.NetworkHost) bool { return len(m.GetLimitedPorts()) > 0 })
}

// parseAllPorts parses the two lists in which the managers send ports. A limited port without clients admits none.
func parseAllPorts(open, limited []*modelv1.PublishedPort) ([]Port, error) {
	ports, err := parsePorts(slices.Concat(open, limited))
	if err != nil {
		return nil, err
	}
	for i, p := range limited {
		var ranges []netip.Prefix
		for _, text := range p.GetFrom() {
			clients, err := portspec.ParseClients(text)
			if err != nil {
				return nil, err
			}
			ranges = append(ranges, clients)
		}
		ports[len(open)+i].Limit = newLimit(ranges)
	}
	return ports, nil
}
