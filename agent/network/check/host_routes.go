package check

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/skep-project/skep/agent/network/plan"
)

// A host cannot send a packet that arrives from another machine. So this file asks the kernel what it does with such packets: with
// those of clients behind each route, with their answers, and with those of containers. The measure is always what the kernel does
// with the host's own packets. Where these do not arrive either, the host is not meant to communicate, and there is no fault.

const uncheckedMarks = "whether published ports answer where routing rules select packets by their mark: the route lookups use no mark"

// followRoutes adds the faults of the way out, and of the way between clients and published ports.
func (i *Inspection) followRoutes(namespace string) error {
	h, err := openHostRoutes(namespace)
	if err != nil {
		return err
	}
	defer h.Close()
	if i.from != "" {
		if to, err := netip.ParseAddr(i.to); err == nil && i.destination.outside {
			i.followWayOut(h, to.Unmap())
		}
		return nil
	}
	if i.leavesNetworks(false) {
		i.followWayOut(h, Elsewhere)
	}
	if i.servesIPv6() && i.leavesNetworks(true) {
		i.followWayOut(h, elsewhereIPv6)
	}
	if !i.servesPorts() {
		return nil
	}
	addresses, err := HostAddresses(h.Handle)
	if err != nil {
		return err
	}
	clients, err := h.sampleClients(addresses)
	if err != nil {
		return err
	}
	// The host routes the answers at all addresses with the same source in the same way, so one finding is enough for them.
	reported := map[netip.Addr]bool{}
	for _, address := range addresses[:min(len(addresses), maxAddresses)] {
		source := i.have.StandIns.SourceOf(address)
		if !reported[source] && (address.Is4() || i.servesIPv6()) {
			reported[source] = i.followClients(h, address, clients)
		}
	}
	if h.routesByMark() {
		i.uncheckedRoutes = append(i.uncheckedRoutes, uncheckedMarks)
	}
	return nil
}

// leavesNetworks reports whether a container of this node may connect to the outside.
func (i *Inspection) leavesNetworks(ipv6 bool) bool {
	for x := range i.want.Containers {
		for _, a := range i.state.Tasks.Get(x).Attachments {
			if n := i.state.Networks[a.Network]; !n.Internal && (n.IPv6 || !ipv6) {
				return true
			}
		}
	}
	return false
}

// followWayOut adds a fault if the host reaches an address, and its containers do not.
func (i *Inspection) followWayOut(h *hostRoutes, to netip.Addr) {
	own := h.lookUp(packet{to: to})
	if !own.leavesHost() {
		return
	}
	out := packet{from: plan.StandIns{}.SourceOf(to), to: to, link: plan.HostLink}
	if forwarded := h.lookUp(out); forwarded.err != nil {
		const format = "containers cannot reach addresses such as %s, which this host reaches through %s: the host's routing rules give " +
			"their packets no route; %s shows it"
		i.faults = append(i.faults, fault{text: fmt.Sprintf(format, to, own, out.command()), outside: true, ipv6: to.Is6()})
	}
}

// followClients adds the first fault of the clients that connect to an address, and reports whether there is one.
func (i *Inspection) followClients(h *hostRoutes, address netip.Addr, clients []netip.Addr) (found bool) {
	source := i.have.StandIns.SourceOf(address)
	for _, client := range clients {
		if client.Is4() != address.Is4() {
			continue
		}
		own := h.lookUp(packet{from: address, to: client})
		if !own.leavesHost() {
			continue
		}
		request, answer := packet{from: client, to: source, link: own.hops[0].link}, packet{from: source, to: client, link: plan.HostLink}
		cause, shownBy := "", answer
		switch forwarded := h.lookUp(answer); {
		case forwarded.err != nil:
			cause = "the host's routing rules give the answers no route"
		case h.lookUp(request).isRefused():
			cause, shownBy = "the host drops their packets by its routing rules or by rp_filter", request
		case forwarded.equals(own):
			continue
		case !own.equals(h.lookUp(packet{to: client})): // the host has this route just for the address
			cause = fmt.Sprintf("the answers leave through %s, and not through %s like the host's own", forwarded, own)
		default: // the operator routes containers differently on purpose, which can work
			i.noteOtherWay(client, forwarded, own)
			continue
		}
		text := fmt.Sprintf("published ports at %s do not answer clients such as %s: %s; %s shows it", address, client, cause, shownBy.command())
		i.faults = append(i.faults, fault{text: text, outside: true, ipv6: address.Is6()})
		return true
	}
	return false
}

// noteOtherWay names at most maxNames clients whose answers take another way than those of the host.
func (i *Inspection) noteOtherWay(client netip.Addr, forwarded, own route) {
	text := fmt.Sprintf("whether the answers of published ports arrive at clients such as %s: they leave through %s, and the host's own through %s", client, forwarded, own)
	if len(i.uncheckedRoutes) < maxNames && !slices.Contains(i.uncheckedRoutes, text) {
		i.uncheckedRoutes = append(i.uncheckedRoutes, text)
	}
}
