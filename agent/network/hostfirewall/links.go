package hostfirewall

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/network/netns"
)

// arrivalsAt returns how connections from other nodes can arrive at an address, without their ports. If no link has the address, it
// returns all links with an IPv4 address, or on a host without one, all links with an IPv6 address. The result is never empty.
func arrivalsAt(address netip.Addr) ([]foreign.Connection, error) {
	links, linksErr := netns.List(netlink.LinkList)
	addresses, addressesErr := netns.List(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })
	routes, routesErr := netns.List(func() ([]netlink.Route, error) { return netlink.RouteList(nil, netlink.FAMILY_ALL) })
	if err := errors.Join(linksErr, addressesErr, routesErr); err != nil {
		return nil, fmt.Errorf("list the links of the host: %w", err)
	}
	byVersion := map[bool][]foreign.Connection{}
	for _, link := range links {
		at := link.Attrs()
		// A bridge without a gateway, such as docker0, leads to containers or virtual machines, and firewalls often trust it.
		isLocal := link.Type() == "bridge" && !slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.LinkIndex == at.Index && r.Gw != nil })
		for _, a := range addresses {
			if a.LinkIndex != at.Index || at.Flags&net.FlagLoopback != 0 || !a.IP.IsGlobalUnicast() {
				continue
			}
			c := foreign.Connection{Link: at.Name, LinkIndex: at.Index, IPv6: a.IP.To4() == nil}
			if a.IP.Equal(address.AsSlice()) {
				return []foreign.Connection{c}, nil
			}
			if !isLocal && !slices.Contains(byVersion[c.IPv6], c) {
				byVersion[c.IPv6] = append(byVersion[c.IPv6], c)
			}
		}
	}
	for _, ipv6 := range []bool{false, true} {
		if len(byVersion[ipv6]) > 0 {
			return byVersion[ipv6], nil
		}
	}
	return []foreign.Connection{{}}, nil // a link that no rule names
}
