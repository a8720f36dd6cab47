package state

import (
	"net/netip"
	"slices"

	"github.com/skep-project/skep/internal/id"
)

// Successors returns the addresses of a stopping task, each with that of a ready task to which the load balancer
// sends new connections instead. It omits addresses without such a task, and those without a load balancer.
func (s *State) Successors(t Task) map[netip.Addr]netip.Addr {
	all := map[netip.Addr]netip.Addr{}
	if to := s.portSuccessor(t); to.IsValid() {
		all[t.Published] = to
	}
	for _, a := range t.Attachments {
		if to := s.successor(t, a); to.IsValid() {
			all[a.Address] = to
		}
	}
	return all
}

// portSuccessor returns the address of a ready task that gets the connections to the published ports of a
// stopping one. This node may not know in which networks the others are: it does not need it for a network
// whose containers are isolated, or after it has left the network of a task that has ended.
func (s *State) portSuccessor(t Task) netip.Addr {
	if !t.Published.IsValid() || !s.publishesEverywhere(t.Service) {
		return netip.Addr{}
	}
	return chooseSuccessor(t.Published, s.Groups.Get(t.Service).published)
}

// publishesEverywhere reports whether a service has a port of every node. Host ports at a floating address do not give a task a
// successor: the members of a cluster use such ports, and must not reach another member than the one that they have chosen.
func (s *State) publishesEverywhere(service id.ID) bool {
	return len(s.Services.Get(service).Ports) > 0
}

// chooseSuccessor distributes tasks that stop at the same time over the ready ones, which are in ascending order.
func chooseSuccessor(stopping netip.Addr, ready []netip.Addr) netip.Addr {
	if len(ready) == 0 {
		return netip.Addr{}
	}
	bytes := stopping.As4()
	return ready[int(bytes[3])%len(ready)]
}

// successor returns the address of a ready task in the same network that can replace a stopping one. It is
// zero if there is none, or if the clients have chosen the task themselves.
func (s *State) successor(t Task, a Attachment) netip.Addr {
	published := a.Address == t.Published && s.publishesEverywhere(t.Service)
	balanced := published || slices.ContainsFunc(s.Services.Get(t.Service).Virtual, func(v Attachment) bool { return v.Network == a.Network })
	if !balanced {
		return netip.Addr{}
	}
	return chooseSuccessor(a.Address, s.Backends(Membership{t.Service, a.Network}))
}
