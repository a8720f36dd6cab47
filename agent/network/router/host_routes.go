package router

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
)

const (
	// maxHostRoutes limits the result of HostRoutes, because every manager stores it. Of more routes, it
	// contains the largest private networks, because the subnets of containers are usually private too.
	maxHostRoutes = 64
	// minHostRouteBits is the shortest prefix of a route that shows which addresses are in use. VPNs replace
	// the default route by shorter ones, such as 0.0.0.0/1.
	minHostRouteBits = 8
)

// HostRoutes returns the IPv4 networks to which this host has a route, private and large ones first. Containers in
// a network with the same addresses cannot reach the machines there. All routing tables count, because VPNs use their own.
func HostRoutes() ([]string, error) {
	k, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open netlink: %w", err)
	}
	defer k.Close()
	return hostRoutes(k)
}

func hostRoutes(k *netlink.Handle) ([]string, error) {
	routes, err := netns.List(func() ([]netlink.Route, error) {
		return k.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return nil, fmt.Errorf("list the host's routes: %w", err)
	}
	var found []netip.Prefix
	for _, r := range routes {
		if p := prefixOf(r.Dst); r.Type == unix.RTN_UNICAST && p.Bits() >= minHostRouteBits && p.Addr().IsGlobalUnicast() {
			found = append(found, p)
		}
	}
	slices.SortFunc(found, func(a, b netip.Prefix) int {
		switch private := a.Addr().IsPrivate(); {
		case private == b.Addr().IsPrivate():
		case private:
			return -1
		default:
			return 1
		}
		return cmp.Or(cmp.Compare(a.Bits(), b.Bits()), a.Addr().Compare(b.Addr()))
	})
	found = slices.Compact(found)
	var texts []string
	for _, p := range found[:min(maxHostRoutes, len(found))] {
		texts = append(texts, p.String())
	}
	return texts, nil
}
