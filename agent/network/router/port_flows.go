package router

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/diff"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
)

// deletePortFlows deletes the UDP flows that the changes of the published ports since the last call have outdated.
func (r *Router) deletePortFlows(host, router *kernel, ports plan.UDPPorts) error {
	old, unknown := r.udpPorts, r.udpPorts == nil
	var errs []error
	// The router comes first. Else it could pass on an answer from a former port, for which the host would begin a new flow.
	if unknown || losesBackend(old, ports) {
		errs = append(errs, router.deleteFlows(toFormerBackend(ports)))
	}
	if unknown || !haveSameNumbers(old, ports) {
		errs = append(errs, host.deleteHostFlows(r.floating, old, ports))
	}
	err := errors.Join(errs...)
	if err == nil {
		r.udpPorts = ports
	}
	return err
}

// EndConnections deletes the TCP connections that have begun at some published ports. The next packet of either side gets a reset.
func (r *Router) EndConnections(ports map[uint16]none) error {
	if len(ports) == 0 || !netns.Exists(r.Namespace()) {
		return nil
	}
	router, err := openKernel(r.Namespace())
	if err != nil {
		return err
	}
	defer router.close()
	return r.beside(func() error {
		return router.deleteFlows(func(f *netlink.ConntrackFlow) bool {
			_, ended := ports[f.Forward.DstPort]
			return ended && f.Forward.Protocol == unix.IPPROTO_TCP && ipv4Of(f.Forward.DstIP) == plan.RouterAddress.Addr()
		})
	})
}

// deleteFloatingFlows deletes the UDP flows to published ports that began before their address was a floating one.
func (r *Router) deleteFloatingFlows(host *kernel, want plan.Objects) error {
	if slices.Equal(r.floating, want.Floating) {
		return nil
	}
	err := host.deleteHostFlows(want.Floating, nil, want.UDPPorts)
	if err == nil {
		r.floating = want.Floating
	}
	return err
}

// deleteLoopbackFlows deletes the UDP flows that lead from a loopback address to the router although a process keeps the port there.
func (k *kernel) deleteLoopbackFlows(listeners map[state.NodePort]plan.Reach) error {
	ports := map[uint16]bool{}
	for p, reach := range listeners {
		if p.Protocol == "udp" && reach&plan.LoopbackAddresses != 0 {
			ports[p.Number] = true
		}
	}
	if len(ports) == 0 {
		return nil
	}
	return k.deleteFlows(func(f *netlink.ConntrackFlow) bool {
		kept := isUDP(f) && ports[f.Forward.DstPort] && f.Forward.DstIP.IsLoopback()
		return kept && ipv4Of(f.Reverse.SrcIP) == plan.RouterAddress.Addr()
	})
}

func haveSameNumbers(a, b plan.UDPPorts) bool {
	return slices.Equal(slices.Sorted(maps.Keys(a)), slices.Sorted(maps.Keys(b)))
}

func losesBackend(old, next plan.UDPPorts) bool {
	for port, backends := range old {
		if _, lost := diff.Maps(next[port], backends); len(lost) > 0 {
			return true
		}
	}
	return false
}

// toFormerBackend selects the router's UDP flows from a published port to a backend that the port does not have. That task
// can still be ready: the port has another target or another service now.
func toFormerBackend(ports plan.UDPPorts) flowFilter {
	return func(f *netlink.ConntrackFlow) bool {
		_, has := ports[f.Forward.DstPort][netip.AddrPortFrom(ipv4Of(f.Reverse.SrcIP), f.Reverse.SrcPort)]
		return isUDP(f) && ipv4Of(f.Forward.DstIP) == plan.RouterAddress.Addr() && !has
	}
}

// deleteHostFlows deletes the flows of outdatedOnHost.
func (k *kernel) deleteHostFlows(floating []netip.Addr, old, next plan.UDPPorts) error {
	local, err := k.localAddresses(floating)
	if err != nil {
		return err
	}
	return k.deleteFlows(outdatedOnHost(local, old, next))
}

// outdatedOnHost selects the host's UDP flows that lead to the router although their port is not published any more, and
// those that do not lead there although it is published now. old is nil if the former ports are unknown.
func outdatedOnHost(local hostAddresses, old, next plan.UDPPorts) flowFilter {
	isNew := func(a netip.Addr, port uint16) bool {
		_, was := old[port]
		return !was && local.publishes(next, a, port)
	}
	return func(f *netlink.ConntrackFlow) bool {
		from, to := ipv4Of(f.Forward.SrcIP), ipv4Of(f.Forward.DstIP)
		switch {
		case !isUDP(f) || to == plan.RouterAddress.Addr():
			return false
		case ipv4Of(f.Reverse.SrcIP) == plan.RouterAddress.Addr():
			_, published := next[f.Forward.DstPort]
			return !published
		}
		// A process of the host can have sent from the port. The kernel takes the packets of its peer for answers.
		return isNew(to, f.Forward.DstPort) || old != nil && isNew(from, f.Forward.SrcPort)
	}
}

// hostAddresses contains the addresses of the host's links, as ipv4Of returns them, and all floating addresses.
type hostAddresses map[netip.Addr]none

func (k *kernel) localAddresses(floating []netip.Addr) (hostAddresses, error) {
	all, err := netns.List(func() ([]netlink.Addr, error) { return k.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("list the host's addresses: %w", err)
	}
	local := hostAddresses{}
	for _, a := range all {
		local[ipv4Of(a.IP)] = none{}
	}
	for _, a := range floating {
		local[a] = none{}
	}
	return local, nil
}

func (h hostAddresses) contains(a netip.Addr) bool {
	_, has := h[a]
	return has || a.IsLoopback()
}

// publishes reports whether the host's rules send UDP packets for an address and port to the router.
func (h hostAddresses) publishes(ports plan.UDPPorts, a netip.Addr, port uint16) bool {
	_, published := ports[port]
	return published && h.contains(a) && (port != nameserverPort || !a.IsLoopback())
}
