package router

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/id"
)

// solicitations is how often the router asks for the next hop of a node, once a second. In this time
// WireGuard repeats a lost handshake. After the last one, clients of a node with IPv6 turned off get an
// error.
const solicitations = "8"

// overIPv6 returns the same namespace for the IPv6 routes and rules.
func (k *kernel) overIPv6() *kernel {
	k6 := *k
	k6.family = netlink.FAMILY_V6
	return &k6
}

// supportsIPv6 reports whether the kernel can connect containers over IPv6. It tries the rules in a
// network namespace of their own. After a failure it tries them again, unless the kernel has no IPv6.
func (r *Router) supportsIPv6(ctx context.Context) bool {
	if r.ipv6Tried || time.Since(r.ipv6Failed) < CheckInterval {
		return r.ipv6
	}
	hasIPv6 := true
	err := netns.DoNew(func() error {
		if _, err := netns.Sysctl(forwardingIPv6); err != nil {
			hasIPv6 = !errors.Is(err, fs.ErrNotExist)
			return err
		}
		for _, table := range plan.SampleIPv6Tables() {
			if err := nftables.TryTables(ctx, table); err != nil {
				return err
			}
		}
		return nil
	})
	r.ipv6, r.ipv6Tried = err == nil, err == nil || !hasIPv6
	if err != nil && ctx.Err() == nil {
		if r.ipv6Failed.IsZero() {
			r.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "the kernel accepts no IPv6 rules: containers and published ports are reachable over IPv4 only", slog.Bool("retry", hasIPv6), slog.Any("err", err))
		}
		r.ipv6Failed = time.Now()
	}
	return r.ipv6
}

// tables returns the tables for the kernel: only the first one if it does not support IPv6.
func (r *Router) tables(ctx context.Context, ipv4, ipv6 plan.Ruleset) []plan.Ruleset {
	if r.supportsIPv6(ctx) {
		return []plan.Ruleset{ipv4, ipv6}
	}
	return []plan.Ruleset{ipv4}
}

// findIPv6Clients finds out how IPv6 clients reach the host.
func (r *Router) findIPv6Clients(host *kernel) (h plan.IPv6Host, err error) {
	h.Link = hostHardwareAddr(r.cfg.RunDir)
	addresses, err := netns.List(func() ([]netlink.Addr, error) { return host.AddrList(nil, netlink.FAMILY_V6) })
	if err != nil {
		return h, fmt.Errorf("list the host's IPv6 addresses: %w", err)
	}
	h.HasClients = slices.ContainsFunc(addresses, func(a netlink.Addr) bool {
		return a.Scope == unix.RT_SCOPE_UNIVERSE && !containerip.IPv6Prefix.Contains(addrOf(a.IP))
	})
	if !h.HasClients {
		return h, nil
	}
	err = host.Do(func() (err error) {
		h.RouterOnly, err = routerOnlyIPv6(r.cfg.files())
		return err
	})
	r.routerOnlyIPv6 = h.RouterOnly
	return h, err
}

// connectIPv6 changes the links and routes for IPv6. containers are all that are connected. A failure of one step does not
// keep it from the others.
func (r *Router) connectIPv6(host, router *kernel, containers map[id.ID]plan.Container, want plan.Objects) error {
	if len(r.firewall.Content()) < 2 { // the router has no rules for them
		return nil
	}
	err := r.findIPv6Links(router, containers)
	if err == nil {
		err = r.routeIPv6(router.overIPv6(), want)
	}
	if want.Host.Rules == "" {
		err = errors.Join(err, host.Do(func() error { return stopForwardingIPv6(r.cfg.files()) }))
	} else if failed := r.admitIPv6Clients(host, router); failed != nil {
		err = errors.Join(err, failed)
	} else {
		r.hostSettings[forwardingIPv6] = "1"
	}
	if err != nil {
		return fmt.Errorf("over IPv6: %w", err)
	}
	return nil
}

// routeIPv6 changes the router's links and routes.
func (r *Router) routeIPv6(router *kernel, want plan.Objects) error {
	have, err := router.readRoutes()
	if err != nil {
		return err
	}
	if _, err := router.removeRoutes(want, have); err != nil {
		return err
	}
	if len(want.Routes) == 0 {
		return r.connectIPv6Containers(router, nil)
	}
	errs := []error{router.ActivateIPv6(plan.Uplink, containerip.ToIPv6Prefix(plan.RouterAddress))}
	if want.VXLAN != (plan.VXLAN{}) {
		errs = append(errs, router.ActivateIPv6(overlay.VXLANLink, singleIP(containerip.ToIPv6(want.VXLAN.Node.NextHop()))), router.Do(func() error {
			return netns.SetSysctl("ipv6/neigh/"+overlay.VXLANLink+"/mcast_solicit", solicitations)
		}))
	}
	errs = append(errs, r.connectIPv6Containers(router, want.Containers))
	return errors.Join(append(errs, router.addRoutes(want, have))...)
}

// An ipv6Link is a link to which this process has given IPv6 addresses: its index in the router and the container.
type ipv6Link struct {
	index     int
	container plan.Container
}

// is reports whether the link has this index and the addresses and routes of the container.
func (l ipv6Link) is(index int, c plan.Container) bool {
	return l.index != 0 && l.index == index && slices.Equal(l.container.Addresses, c.Addresses) && maps.Equal(l.container.Sources, c.Sources)
}

// findIPv6Links finds the containers to which an earlier process has given IPv6 addresses. This one does not know which
// addresses: containers that must have some get them again, and the others lose them.
func (r *Router) findIPv6Links(router *kernel, containers map[id.ID]plan.Container) error {
	if r.ipv6Links != nil {
		return nil
	}
	_, indexes, err := router.links()
	if err != nil {
		return err
	}
	found := map[id.ID]ipv6Link{}
	err = router.Do(func() error {
		for x, c := range containers {
			off, err := netns.Sysctl(linkSetting(c.Link, "disable_ipv6"))
			if err := ignoreMissing(err); err != nil {
				return err
			}
			if off == "0" {
				found[x] = ipv6Link{indexes[c.Link], plan.Container{Link: c.Link}}
			}
		}
		return nil
	})
	if err == nil {
		r.ipv6Links = found
	}
	return err
}

// connectIPv6Containers gives containers their IPv6 addresses, also if an earlier process has created their links. It
// skips those that have them from this process. Containers that must not have them any more lose them: the router would
// drop their packets, and their programs would only notice it by a timeout.
func (r *Router) connectIPv6Containers(router *kernel, want map[id.ID]plan.Container) error {
	if len(want)+len(r.ipv6Links) == 0 {
		return nil
	}
	_, indexes, err := router.links()
	if err != nil {
		return err
	}
	done := map[id.ID]ipv6Link{}
	var errs []error
	for x, c := range want {
		index := indexes[c.Link]
		if index == 0 { // connecting it has failed
			continue
		}
		if !r.ipv6Links[x].is(index, c) {
			if err := r.connectIPv6Container(router, x, c, index); err != nil {
				errs = append(errs, r.FailureOf(x, err))
				if last, had := r.ipv6Links[x]; had {
					done[x] = ipv6Link{last.index, plan.Container{Link: c.Link}} // with unknown addresses
				}
				continue
			}
		}
		done[x] = ipv6Link{index, c}
	}
	for x, last := range r.ipv6Links {
		if _, has := want[x]; has || last.index != indexes[last.container.Link] {
			continue
		}
		if err := r.turnOffIPv6(router, x, last.container.Link); err != nil {
			errs, done[x] = append(errs, fmt.Errorf("task %s: %w", x, err)), ipv6Link{last.index, plan.Container{Link: last.container.Link}}
		}
	}
	r.ipv6Links = done
	return errors.Join(errs...)
}

// connectNewIPv6Containers does the same for some containers, which have a link. It looks only at the links of those
// in connected, because the others are not new.
func (r *Router) connectNewIPv6Containers(router *kernel, some map[id.ID]plan.Container, connected map[id.ID]error) error {
	for x := range connected {
		if _, has := some[x]; !has {
			delete(r.ipv6Links, x) // its link can be a new one, without an IPv6 address
		}
	}
	indexes := router.linkIndexes()
	for x, c := range some {
		last := r.ipv6Links[x]
		if _, unsure := connected[x]; last.is(last.index, c) && (!unsure || last.index == indexes.of(c.Link)) {
			continue
		}
		if err := r.connectIPv6Container(router, x, c, indexes.of(c.Link)); err != nil {
			return err
		}
		if r.ipv6Links == nil {
			r.ipv6Links = map[id.ID]ipv6Link{}
		}
		r.ipv6Links[x] = ipv6Link{indexes.of(c.Link), c}
	}
	return errors.Join(indexes.errs...)
}

// connectIPv6Container gives a container its IPv6 address. Its link, which has the given index in the router, can be older than
// a larger MTU of the swarm.
func (r *Router) connectIPv6Container(router *kernel, x id.ID, c plan.Container, index int) error {
	last := r.ipv6Links[x]
	hadAddress := last.index != 0 && last.index == index
	if hadAddress && r.isIPv6Off(x) {
		return nil // by a setting of its service
	}
	err := router.enlargeForIPv6(c.Link, c.MTU)
	if err == nil {
		err = errors.Join(router.ActivateIPv6(c.Link, netip.Prefix{}), configureContainerIPv6(c, r.TaskNamespace(x), hadAddress))
	}
	if err != nil {
		return fmt.Errorf("task %s: %w", x, err)
	}
	return nil
}

// enlargeForIPv6 gives a link the MTU if the kernel has turned IPv6 off for its own one.
func (k *kernel) enlargeForIPv6(name string, mtu int) error {
	link, err := k.LinkByName(name)
	if err == nil && link.Attrs().MTU < plan.MinIPv6MTU {
		err = k.LinkSetMTU(link, mtu)
	}
	if err != nil {
		return fmt.Errorf("link %s: MTU %d: %w", name, mtu, err)
	}
	return nil
}

// configureContainerIPv6 gives the container its IPv6 addresses and routes. Every packet goes to the router. hadAddress is true if the
// container can have former addresses.
func configureContainerIPv6(c plan.Container, namespace string, hadAddress bool) error {
	inside, err := openKernel(namespace)
	if err != nil {
		return err
	}
	defer inside.close()
	if err := inside.enlargeForIPv6(plan.ContainerLink, c.MTU); err != nil {
		return err
	}
	for _, a := range c.Addresses {
		if err := inside.ActivateIPv6(plan.ContainerLink, a); err != nil {
			return err
		}
	}
	link, err := inside.LinkByName(plan.ContainerLink)
	if err != nil {
		return fmt.Errorf("link %s: %w", plan.ContainerLink, err)
	}
	next := containerip.ToIPv6(plan.Gateway)
	errs := []error{inside.NeighSet(netlinkNeighbour(plan.Neighbour{Link: plan.ContainerLink, Address: next}, overlay.GatewayHardwareAddr, link.Attrs().Index))}
	add := func(to netip.Prefix, source netip.Addr) {
		r := netlinkRoute(plan.RouteKey{Table: plan.TableMain, Destination: to, Metric: plan.IPv6Metric}, plan.Hop{Link: plan.ContainerLink, Via: next}, link.Attrs().Index)
		r.Src = source.AsSlice()
		errs = append(errs, inside.RouteReplace(r))
	}
	add(plan.AnywhereIPv6, c.Source)
	for subnet, source := range c.Sources {
		add(subnet, source)
	}
	if hadAddress {
		errs = append(errs, removeFormerIPv6(c, inside, link))
	}
	return errors.Join(errs...)
}

// removeFormerIPv6 deletes the addresses that the container had only for its published ports.
func removeFormerIPv6(c plan.Container, inside *kernel, link netlink.Link) error {
	all, err := netns.List(func() ([]netlink.Addr, error) { return inside.AddrList(link, netlink.FAMILY_V6) })
	if err != nil {
		return fmt.Errorf("link %s: list addresses: %w", plan.ContainerLink, err)
	}
	for _, a := range all {
		if p := prefixOf(a.IPNet); containerip.IPv6Prefix.Contains(p.Addr()) && !slices.Contains(c.Addresses, p) {
			err = errors.Join(err, inside.AddrDel(link, &a))
		}
	}
	return err
}

// isIPv6Off reports whether IPv6 is turned off in a container.
func (r *Router) isIPv6Off(x id.ID) (off bool) {
	err := netns.Do(r.TaskNamespace(x), func() error {
		value, err := netns.Sysctl(linkSetting(plan.ContainerLink, "disable_ipv6"))
		off = value == "1"
		return err
	})
	return err == nil && off
}

// turnOffIPv6 deletes the IPv6 addresses and routes of a container. It also turns IPv6 off for the container's link in the
// router, so that the next process does not take it for a setting of the service.
func (r *Router) turnOffIPv6(router *kernel, x id.ID, link string) error {
	turnOff := func(name string) error { return ignoreMissing(netns.SetSysctl(linkSetting(name, "disable_ipv6"), "1")) }
	return errors.Join(
		ignoreMissing(netns.Do(r.TaskNamespace(x), func() error { return turnOff(plan.ContainerLink) })), // it can have ended
		router.Do(func() error { return turnOff(link) }),
	)
}

// admitIPv6Clients connects the host with its router.
func (r *Router) admitIPv6Clients(host, router *kernel) error {
	if err := host.ActivateIPv6(plan.HostLink, containerip.ToIPv6Prefix(plan.HostAddress)); err != nil {
		return err
	}
	outer, err := host.LinkByName(plan.HostLink)
	if err != nil {
		return fmt.Errorf("link %s: %w", plan.HostLink, err)
	}
	inner, err := router.LinkByName(plan.Uplink)
	if err != nil {
		return fmt.Errorf("link %s: %w", plan.Uplink, err)
	}
	next := plan.Neighbour{Link: plan.HostLink, Address: containerip.ToIPv6(plan.RouterAddress.Addr())}
	// Answers to processes of the host that have connected to [::1] arrive on this link.
	loopback := &netlink.Route{
		Table: unix.RT_TABLE_LOCAL, Type: unix.RTN_LOCAL, Dst: netns.IPNet(singleIP(netip.IPv6Loopback())), LinkIndex: outer.Attrs().Index, Priority: plan.IPv6Metric,
	}
	return errors.Join(
		host.NeighSet(netlinkNeighbour(next, overlay.HardwareAddr(inner.Attrs().HardwareAddr), outer.Attrs().Index)),
		host.RouteReplace(loopback),
		r.routeToRouter(host, containerip.ToIPv6Prefix(plan.RouterAddress), containerip.ToIPv6Prefix(plan.Aliases), containerip.ToIPv6Prefix(plan.StandInRange)),
		host.Do(func() error { return forwardIPv6(r.cfg.files()) }),
	)
}
