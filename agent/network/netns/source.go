package netns

import (
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
)

// DefaultSources returns the source addresses of the default routes in the namespace of its thread: at most one for IPv4, and
// then at most one for IPv6.
func DefaultSources() (sources []netip.Addr, err error) {
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		defaults, err := List(func() ([]netlink.Route, error) {
			return netlink.RouteListFiltered(family, &netlink.Route{}, netlink.RT_FILTER_DST)
		})
		if err != nil {
			return nil, fmt.Errorf("list the default routes: %w", err)
		}
		for _, route := range defaults {
			if source, ok := netip.AddrFromSlice(route.Src); ok {
				sources = append(sources, source.Unmap())
				break
			}
		}
	}
	return sources, nil
}
