package plan

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"maps"
	"net/netip"
	"slices"

	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/containerip"
)

// A host port can lead to different tasks at the node's own addresses and at each floating address. So the router must know
// which address the client has used. The host translates each floating address to an alias of its own, and keeps the port, by
// which the firewall rules of operators select the packets.

// Aliases contains the aliases of floating addresses. The host routes them to its router. Those for IPv6 follow from them.
var Aliases = netip.MustParsePrefix("169.254.77.128/25")

// FloatingUDPPorts contains the UDP host ports by their floating address and number.
type FloatingUDPPorts map[netip.AddrPort]FloatingUDPPort

// A FloatingUDPPort states where the flows to a host port at a floating address may lead.
type FloatingUDPPort struct {
	Alias netip.Addr
	// Backends contains all ready tasks. A flow stays with its task when new flows get another one.
	Backends map[netip.AddrPort]none
}

// Equal reports whether both have the same ports with the same backends.
func (p FloatingUDPPorts) Equal(other FloatingUDPPorts) bool {
	return maps.EqualFunc(p, other, func(a, b FloatingUDPPort) bool { return a.Alias == b.Alias && maps.Equal(a.Backends, b.Backends) })
}

// aliasesOf returns the alias of each floating address. An alias rarely depends on the other addresses, because the tables of the host
// and the router do not change at the same moment. A swarm has far fewer addresses than there are aliases.
func aliasesOf(s *state.State) map[netip.Addr]netip.Addr {
	aliases, taken := map[netip.Addr]netip.Addr{}, map[netip.Addr]bool{}
	size := uint32(1) << (32 - Aliases.Bits())
	for _, address := range slices.SortedFunc(maps.Keys(s.Floating), netip.Addr.Compare) {
		start := crc32.ChecksumIEEE(address.AsSlice())
		for i := range size {
			bytes := Aliases.Addr().As4()
			bytes[3] += byte((start + i) % size)
			if alias := netip.AddrFrom4(bytes); !taken[alias] {
				aliases[address], taken[alias] = alias, true
				break
			}
		}
	}
	return aliases
}

// inFamilyOf returns an address of the container network in the family of a floating address.
func inFamilyOf(floating, a netip.Addr) netip.Addr {
	if floating.Is6() {
		return containerip.ToIPv6(a)
	}
	return a
}

// addFloating adds the floating addresses of one family to the host's table.
func (r Ruleset) addFloating(s *state.State, inFamily func(netip.Addr) bool) {
	for address, alias := range aliasesOf(s) {
		if inFamily(address) {
			r.Elements[Element{"floating", address.String()}] = ""
			r.Elements[Element{"aliases", address.String()}] = inFamilyOf(address, alias).String()
		}
	}
}

// A floatingTarget is the way of new connections to a host port at a floating address.
type floatingTarget struct {
	alias   netip.Addr
	backend netip.AddrPort // zero: the router refuses them
}

// addFloatingPorts leads the host ports at the floating addresses to a ready task, and admits the connections that other nodes
// forward.
func (o *Objects) addFloatingPorts(s *state.State) {
	for _, t := range s.Tasks.All() {
		for _, ports := range t.FloatingPorts {
			o.addPublished(t, ports)
		}
	}
	ports := s.FloatingPorts()
	if len(ports) == 0 {
		return
	}
	aliases := aliasesOf(s)
	for p, backends := range ports {
		alias, has := aliases[p.Address]
		if !has {
			continue
		}
		ready := slices.DeleteFunc(backends, func(b state.FloatingBackend) bool { return !b.Task.Ready })
		o.floating[p] = floatingTarget{alias, chooseFloatingBackend(s, ready)}
		if p.Protocol == "udp" {
			udp := FloatingUDPPort{alias, map[netip.AddrPort]none{}}
			for _, b := range ready {
				udp.Backends[b.To] = none{}
			}
			o.FloatingUDPPorts[netip.AddrPortFrom(p.Address, p.Number)] = udp
		}
	}
	o.addFloatingTargets(o.floating, netip.Addr.Is4)
}

// chooseFloatingBackend returns the task of this node, or else one of another node. Nodes choose different ones, and a node keeps its
// choice when other tasks end. The result is zero without a task.
func chooseFloatingBackend(s *state.State, ready []state.FloatingBackend) netip.AddrPort {
	if len(ready) == 0 {
		return netip.AddrPort{}
	}
	distance := func(b state.FloatingBackend) uint64 {
		if s.IsLocal(*b.Task) {
			return 0
		}
		return mix(uint64(s.Self)<<32|uint64(b.Task.Node)) | 1
	}
	return slices.MinFunc(ready, func(a, b state.FloatingBackend) int {
		return cmp.Or(cmp.Compare(distance(a), distance(b)), a.To.Compare(b.To))
	}).To
}

// addFloatingTargets adds the elements for the floating addresses of one family.
func (o *Objects) addFloatingTargets(targets map[state.FloatingPort]floatingTarget, inFamily func(netip.Addr) bool) {
	for p, to := range targets {
		if !inFamily(p.Address) {
			continue
		}
		o.Host.addIfLoaded(floatingElement(p))
		if to.backend.IsValid() {
			e := Element{"floating_" + p.Protocol + "_backends", fmt.Sprintf("%s . %d", inFamilyOf(p.Address, to.alias), p.Number)}
			o.Router.Elements[e] = portBackend{inFamilyOf(p.Address, to.backend.Addr()), to.backend.Port()}.String()
		}
	}
}

// floatingElement returns the element for a port, in the host's table and in the rules for teams.
func floatingElement(p state.FloatingPort) Element {
	return Element{"floating_host_ports", fmt.Sprintf("%s . %s", p.Address, p.NodePort)}
}
