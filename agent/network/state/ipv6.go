package state

import (
	"maps"
	"net/netip"
	"slices"
)

// IPv6Subnets returns the IPv4 subnets of the networks with IPv6.
func (s *State) IPv6Subnets() (all []netip.Prefix) {
	for _, n := range s.Networks {
		if n.IPv6 {
			all = append(all, n.Subnets...)
		}
	}
	return all
}

// WithoutIPv6 returns the state with IPv4 addresses only.
func (s *State) WithoutIPv6() *State {
	if s == nil || len(s.IPv6Subnets()) == 0 {
		return s
	}
	out := *s
	out.Networks = maps.Clone(s.Networks)
	for x, n := range out.Networks {
		n.IPv6 = false
		out.Networks[x] = n
	}
	return &out
}

// IPv6Addresses returns the IPv4 addresses of a task to which an IPv6 address belongs, without duplicates. The first one
// is that from which the task reaches the outside, and at which the clients of its ports reach it.
func (s *State) IPv6Addresses(t Task) (all []netip.Addr) {
	add := func(a netip.Addr) {
		if a.IsValid() && !slices.Contains(all, a) {
			all = append(all, a)
		}
	}
	add(t.Published)
	if s.IsLocal(t) && len(t.HostPorts) > 0 && len(t.Attachments) > 0 {
		add(t.Attachments[s.MainAttachment(t)].Address)
	}
	for _, internal := range []bool{false, true} {
		for _, a := range t.Attachments {
			if n := s.Networks[a.Network]; n.IPv6 && n.Internal == internal {
				add(a.Address)
			}
		}
	}
	return all
}
