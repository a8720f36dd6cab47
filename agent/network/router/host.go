package router

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
)

// defaultMTU applies to a host without a default route.
const defaultMTU = 1500

// findUnderlay returns how packets leave the host: through the links of its default routes, or of
// all routes if there is none, and the link to the other nodes. Their source address is the given one if a
// link of the host has it. Otherwise it is that of the route to the other nodes: the host may be behind NAT.
// Clients and the answers to containers can arrive through each link with a route.
func (k *kernel) findUnderlay(s *state.State, address netip.Addr) (u plan.Underlay, err error) {
	routes, err := netns.List(func() ([]netlink.Route, error) { // of all tables: the local one has a route for each address
		return k.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return u, fmt.Errorf("list the host's routes: %w", err)
	}
	routed, used := linksOf(routes), linksOf(outgoingRoutes(routes))
	addresses, err := netns.List(func() ([]netlink.Addr, error) { return k.AddrList(nil, netlink.FAMILY_V4) })
	if err != nil {
		return u, fmt.Errorf("list the host's addresses: %w", err)
	}
	if slices.ContainsFunc(addresses, func(a netlink.Addr) bool { return addrOf(a.IP) == address }) {
		u.Address = address
	}
	for _, first := range firstPeers(s) {
		if to, err := k.RouteGet(first.AsSlice()); err == nil && len(to) > 0 {
			used[to[0].LinkIndex] = none{}
			if !u.Address.IsValid() {
				u.Address = addrOf(to[0].Src)
			}
		}
	}
	if !u.Address.IsValid() {
		u.Address = address // its link has lost it, perhaps for a moment: the connections of containers stay open
	}
	links, err := netns.List(k.LinkList)
	if err != nil {
		return u, fmt.Errorf("list the host's links: %w", err)
	}
	for _, link := range links {
		at := link.Attrs()
		if at.Name == plan.HostLink || at.Flags&net.FlagLoopback != 0 {
			continue
		}
		if _, isUsed := used[at.Index]; isUsed && (u.MTU == 0 || at.MTU < u.MTU) {
			u.MTU = at.MTU
		}
		if _, hasRoute := routed[at.Index]; hasRoute {
			u.Links = append(u.Links, at.Name)
		}
	}
	if u.MTU == 0 {
		u.MTU = defaultMTU
	}
	if s.MTU != 0 {
		u.MTU = min(u.MTU, s.MTU)
	}
	if u.Listeners, err = k.teamPortListeners(s); err != nil {
		return u, err
	}
	u.Local, err = k.localPrefixes(s)
	return u, err
}

// firstPeers returns the address of the first node with an IPv4 address, and of the first one with an IPv6 address. They
// are enough, because a VXLAN link has one source address for all.
func firstPeers(s *state.State) (first []netip.Addr) {
	for _, is4 := range []bool{true, false} {
		for _, n := range slices.Sorted(maps.Keys(s.Peers)) {
			if s.Peers[n].Is4() == is4 {
				first = append(first, s.Peers[n])
				break
			}
		}
	}
	return first
}

// outgoingRoutes returns the default routes of the main table, or all of its routes if it has none.
func outgoingRoutes(all []netlink.Route) []netlink.Route {
	routes := slices.DeleteFunc(slices.Clone(all), func(r netlink.Route) bool { return r.Table != plan.TableMain })
	isDefault := func(r netlink.Route) bool { return prefixOf(r.Dst) == plan.Anywhere }
	if slices.ContainsFunc(routes, isDefault) {
		routes = slices.DeleteFunc(routes, func(r netlink.Route) bool { return !isDefault(r) })
	}
	return routes
}

// linksOf returns the indexes of the links of the routes.
func linksOf(routes []netlink.Route) map[int]none {
	links := map[int]none{}
	for _, r := range routes {
		links[r.LinkIndex] = none{}
		for _, path := range r.MultiPath {
			links[path.LinkIndex] = none{}
		}
	}
	return links
}
