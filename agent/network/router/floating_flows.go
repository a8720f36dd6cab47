package router

import (
	"errors"
	"maps"
	"net/netip"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/diff"
	"github.com/skep-project/skep/agent/network/plan"
)

// deleteFloatingPortFlows deletes the UDP flows that the changes of the host ports at floating addresses have outdated since the last call.
func (r *Router) deleteFloatingPortFlows(host, router *kernel, ports plan.FloatingUDPPorts) error {
	old, unknown := r.floatingUDPPorts, r.floatingUDPPorts == nil
	var errs []error
	if unknown || losesFloatingBackend(old, ports) { // the router comes first, see deletePortFlows
		errs = append(errs, router.deleteFlows(toFormerFloatingBackend(ports)))
	}
	if unknown || !maps.EqualFunc(old, ports, func(a, b plan.FloatingUDPPort) bool { return a.Alias == b.Alias }) {
		errs = append(errs, host.deleteFlows(toOtherAlias(ports)))
	}
	err := errors.Join(errs...)
	if err == nil {
		r.floatingUDPPorts = ports
	}
	return err
}

func losesFloatingBackend(old, next plan.FloatingUDPPorts) bool {
	for at, port := range old {
		if _, lost := diff.Maps(next[at].Backends, port.Backends); len(lost) > 0 || next[at].Alias != port.Alias {
			return true
		}
	}
	return false
}

// toFormerFloatingBackend selects the router's UDP flows from an alias to a backend that the port does not have.
func toFormerFloatingBackend(ports plan.FloatingUDPPorts) flowFilter {
	byAlias := map[netip.AddrPort]map[netip.AddrPort]none{}
	for at, port := range ports {
		byAlias[netip.AddrPortFrom(port.Alias, at.Port())] = port.Backends
	}
	return func(f *netlink.ConntrackFlow) bool {
		to := netip.AddrPortFrom(ipv4Of(f.Forward.DstIP), f.Forward.DstPort)
		_, has := byAlias[to][netip.AddrPortFrom(ipv4Of(f.Reverse.SrcIP), f.Reverse.SrcPort)]
		return isUDP(f) && plan.Aliases.Contains(to.Addr()) && !has
	}
}

// toOtherAlias selects the host's UDP flows that do not lead to the alias of their port, and those that lead to an alias although
// their port has none.
func toOtherAlias(ports plan.FloatingUDPPorts) flowFilter {
	return func(f *netlink.ConntrackFlow) bool {
		leadsTo := ipv4Of(f.Reverse.SrcIP)
		if port, has := ports[netip.AddrPortFrom(ipv4Of(f.Forward.DstIP), f.Forward.DstPort)]; has {
			return isUDP(f) && leadsTo != port.Alias
		}
		return isUDP(f) && plan.Aliases.Contains(leadsTo)
	}
}
