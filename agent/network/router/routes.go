package router

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/diff"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
)

// readRoutes returns the routes, rules, neighbours and tunnels of the router. Everything that is
// not in the plan is removed, except what the kernel creates itself.
func (k *kernel) readRoutes() (plan.Objects, error) {
	names, _, err := k.links()
	if err != nil {
		return plan.Objects{}, err
	}
	o := plan.Objects{
		Routes: map[plan.RouteKey]plan.Hop{}, Rules: map[plan.Rule]none{},
		Neighbours: map[plan.Neighbour]overlay.HardwareAddr{}, Tunnels: map[overlay.HardwareAddr]netip.Addr{},
	}
	routes, err := netns.List(func() ([]netlink.Route, error) {
		return k.RouteListFiltered(k.family, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return o, fmt.Errorf("list routes: %w", err)
	}
	for _, r := range routes {
		if r.Table == unix.RT_TABLE_LOCAL || r.Protocol == unix.RTPROT_KERNEL {
			continue
		}
		to := plan.Hop{Link: names[r.LinkIndex], Via: addrOf(r.Gw)}
		if r.Type == unix.RTN_UNREACHABLE { // over IPv6, it has the loopback link
			to = plan.Hop{}
		}
		o.Routes[plan.RouteKey{Table: r.Table, Destination: prefixOf(r.Dst), Metric: r.Priority}] = to
	}
	rules, err := netns.List(func() ([]netlink.Rule, error) { return k.RuleList(k.family) })
	if err != nil {
		return o, fmt.Errorf("list routing rules: %w", err)
	}
	for _, r := range rules {
		if r.Priority > 0 {
			o.Rules[plan.Rule{Priority: r.Priority, Marked: r.Mask != nil, Mark: r.Mark, Table: r.Table, Jump: max(0, r.Goto)}] = none{}
		}
	}
	return o, k.readNeighbours(names, o)
}

// readNeighbours adds the permanent neighbours and the tunnels to o.
func (k *kernel) readNeighbours(names map[int]string, o plan.Objects) error {
	all, err := netns.List(func() ([]netlink.Neigh, error) { return k.NeighList(0, k.family) })
	if err != nil {
		return fmt.Errorf("list neighbours: %w", err)
	}
	for _, n := range all {
		if n.State == netlink.NUD_PERMANENT && len(n.HardwareAddr) == len(overlay.HardwareAddr{}) {
			o.Neighbours[plan.Neighbour{Link: names[n.LinkIndex], Address: addrOf(n.IP)}] = overlay.HardwareAddr(n.HardwareAddr)
		}
	}
	all, err = netns.List(func() ([]netlink.Neigh, error) { return k.NeighList(0, unix.AF_BRIDGE) })
	if err != nil {
		return fmt.Errorf("list tunnels: %w", err)
	}
	for _, n := range all {
		if names[n.LinkIndex] != overlay.VXLANLink || n.IP == nil || len(n.HardwareAddr) != len(overlay.HardwareAddr{}) {
			continue
		}
		if to := overlay.HardwareAddr(n.HardwareAddr); to.IsMulticast() == (k.family == netlink.FAMILY_V6) {
			o.Tunnels[to] = addrOf(n.IP)
		}
	}
	return nil
}

// links returns the names of all links, and their indexes.
func (k *kernel) links() (names map[int]string, indexes map[string]int, err error) {
	all, err := netns.List(k.LinkList)
	if err != nil {
		return nil, nil, fmt.Errorf("list links: %w", err)
	}
	names, indexes = map[int]string{}, map[string]int{}
	for _, link := range all {
		names[link.Attrs().Index], indexes[link.Attrs().Name] = link.Attrs().Name, link.Attrs().Index
	}
	return names, indexes, nil
}

// linkIndexes finds the indexes of links by their names. It asks the kernel only for the links that a change needs,
// because the router has one for each container.
type linkIndexes struct {
	kernel *kernel
	known  map[string]int
	errs   []error
}

func (k *kernel) linkIndexes() *linkIndexes {
	return &linkIndexes{kernel: k, known: map[string]int{"": 0}} // a route that refuses packets has no link
}

// of returns the index of a link, and 0 if there is none.
func (l *linkIndexes) of(name string) int {
	index, known := l.known[name]
	if known {
		return index
	}
	link, err := l.kernel.FindLink(name)
	if link != nil {
		index = link.Attrs().Index
	}
	l.known[name], l.errs = index, append(l.errs, err)
	return index
}

// addBackends adds the missing routes to containers of other nodes. Call it before a change of the rules,
// which can send connections there at once. It replaces only refusals: until that change, the rules can need
// the former one.
func (k *kernel) addBackends(want, have plan.Objects) error {
	missing := plan.Objects{Routes: map[plan.RouteKey]plan.Hop{}}
	for r, to := range want.Routes {
		old, has := have.Routes[r]
		if isMissing := !has || old == plan.Refused; isMissing && to.Link == overlay.VXLANLink && r.Destination.IsSingleIP() {
			missing.Routes[r] = to
		}
	}
	if len(missing.Routes) == 0 {
		return nil
	}
	return k.addRoutes(missing, have)
}

// removeRoutes deletes the objects in have that are not in want. It returns the addresses of
// tasks that had a route.
func (k *kernel) removeRoutes(want, have plan.Objects) (gone map[netip.Addr]none, err error) {
	indexes := k.linkIndexes()
	gone = map[netip.Addr]none{}
	var errs []error
	check := func(err error, what string, x any) {
		if err != nil && !isGone(err) {
			errs = append(errs, fmt.Errorf("delete %s %v: %w", what, x, err))
		}
	}
	_, routes := diff.Maps(want.Routes, have.Routes)
	for r := range routes {
		if r.Destination.IsSingleIP() {
			gone[r.Destination.Addr()] = none{}
		}
		// Without a type and a scope, the request matches every route to the destination.
		check(k.RouteDel(&netlink.Route{Table: r.Table, Dst: netns.IPNet(r.Destination), Priority: r.Metric, Scope: netlink.SCOPE_NOWHERE}), "route", r)
	}
	_, rules := diff.Maps(want.Rules, have.Rules)
	for r := range rules {
		check(k.RuleDel(netlinkRule(r, k.family)), "routing rule", r)
	}
	_, neighbours := diff.Maps(want.Neighbours, have.Neighbours)
	for n, to := range neighbours {
		if index := indexes.of(n.Link); index != 0 { // otherwise it is gone with its link
			check(k.NeighDel(netlinkNeighbour(n, to, index)), "neighbour", n)
		}
	}
	_, tunnels := diff.Maps(want.Tunnels, have.Tunnels)
	for to, host := range tunnels {
		if index := indexes.of(overlay.VXLANLink); index != 0 {
			check(k.NeighDel(tunnelEntry(to, host, index)), "tunnel", to)
		}
	}
	return gone, errors.Join(append(errs, indexes.errs...)...)
}

// addRoutes creates or changes the objects of want that have does not contain.
func (k *kernel) addRoutes(want, have plan.Objects) error {
	indexes := k.linkIndexes()
	var errs []error
	check := func(err error, what string, x any) {
		if err != nil {
			errs = append(errs, fmt.Errorf("add %s %v: %w", what, x, err))
		}
	}
	neighbours, _ := diff.Maps(want.Neighbours, have.Neighbours)
	for n, to := range neighbours {
		if index := indexes.of(n.Link); index != 0 {
			check(k.NeighSet(netlinkNeighbour(n, to, index)), "neighbour", n)
		}
	}
	tunnels, _ := diff.Maps(want.Tunnels, have.Tunnels)
	for to, host := range tunnels {
		entry := tunnelEntry(to, host, indexes.of(overlay.VXLANLink))
		if !to.IsMulticast() {
			check(k.NeighSet(entry), "tunnel", to)
			continue
		}
		if old, had := have.Tunnels[to]; had { // the kernel does not replace it
			check(k.NeighDel(tunnelEntry(to, old, indexes.of(overlay.VXLANLink))), "tunnel", to)
		}
		check(k.NeighAppend(entry), "tunnel", to)
	}
	routes, _ := diff.Maps(want.Routes, have.Routes)
	for r, to := range routes {
		if index := indexes.of(to.Link); to.Link == "" || index != 0 {
			check(k.RouteReplace(netlinkRoute(r, to, index)), "route", r)
		}
	}
	rules, _ := diff.Maps(want.Rules, have.Rules)
	for r := range rules {
		check(k.RuleAdd(netlinkRule(r, k.family)), "routing rule", r)
	}
	return errors.Join(append(errs, indexes.errs...)...)
}

func netlinkRoute(r plan.RouteKey, to plan.Hop, index int) *netlink.Route {
	n := &netlink.Route{Table: r.Table, Dst: netns.IPNet(r.Destination), Priority: r.Metric, LinkIndex: index}
	switch {
	case to.Link == "":
		n.Type = unix.RTN_UNREACHABLE
	case to.Via.IsValid():
		n.Gw, n.Flags = to.Via.AsSlice(), int(netlink.FLAG_ONLINK)
	default:
		n.Scope = netlink.SCOPE_LINK
	}
	return n
}

func netlinkRule(r plan.Rule, family int) *netlink.Rule {
	n := netlink.NewRule()
	n.Family, n.Priority, n.Table, n.Mark = family, r.Priority, r.Table, r.Mark
	if r.Marked {
		mask := uint32(plan.MarkMask)
		n.Mask = &mask
	}
	if r.Jump != 0 {
		n.Goto = r.Jump
	}
	return n
}

func netlinkNeighbour(n plan.Neighbour, to overlay.HardwareAddr, index int) *netlink.Neigh {
	return &netlink.Neigh{LinkIndex: index, Family: familyOf(n.Address), State: netlink.NUD_PERMANENT, IP: n.Address.AsSlice(), HardwareAddr: to.Bytes()}
}

// tunnelEntry is the entry in a VXLAN link's forwarding table that leads to another host.
func tunnelEntry(to overlay.HardwareAddr, host netip.Addr, index int) *netlink.Neigh {
	return &netlink.Neigh{
		LinkIndex: index, Family: unix.AF_BRIDGE, State: netlink.NUD_PERMANENT, Flags: netlink.NTF_SELF,
		IP: host.AsSlice(), HardwareAddr: to.Bytes(),
	}
}
