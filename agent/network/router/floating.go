package router

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/check"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
)

// routeAliases makes the host send the packets for the aliases of floating addresses to its router. The route ends with the link.
func (k *kernel) routeAliases(aliases netip.Prefix, router netip.Addr) error {
	link, err := k.LinkByName(plan.HostLink)
	if err == nil {
		err = k.RouteReplace(&netlink.Route{Dst: netns.IPNet(aliases), Gw: router.AsSlice(), LinkIndex: link.Attrs().Index})
	}
	if err != nil {
		return fmt.Errorf("route %s to link %s: %w", aliases, plan.HostLink, err)
	}
	return nil
}

// observeAliases records if the host needs the route of routeAliases and lacks it. link is that to the router, or nil. The kernel
// deletes the routes of a link that is off, which is a fault of its own.
func (k *kernel) observeAliases(have *check.Observation, s *state.State, link netlink.Link, aliases netip.Prefix) error {
	if _, isOn := have.Links[plan.HostLink]; !isOn || len(s.Floating) == 0 {
		return nil
	}
	routes, err := netns.List(func() ([]netlink.Route, error) { return k.RouteList(link, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("list the routes of link %s: %w", plan.HostLink, err)
	}
	if !slices.ContainsFunc(routes, func(r netlink.Route) bool { return prefixOf(r.Dst) == aliases }) {
		have.Unrouted = append(have.Unrouted, aliases)
	}
	return nil
}

// ServedAddresses returns the floating addresses in the host's tables. A table that cannot be read has none.
func (r *Router) ServedAddresses(ctx context.Context) (served []netip.Addr) {
	host, err := openKernel(r.cfg.HostNamespace)
	if err != nil {
		return nil
	}
	defer host.close()
	for _, family := range []string{"ip", "ip6"} {
		_ = host.Do(func() error { // the kernel can lack IPv6
			tables, err := nftables.ReadTables(ctx, family)
			for word := range strings.FieldsSeq(tables[family]["set floating"]) {
				if a, err := netip.ParseAddr(strings.TrimSuffix(word, ",")); err == nil {
					served = append(served, a)
				}
			}
			return err
		})
	}
	return served
}
