package router

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/check"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/containerip"
)

// This file makes published ports work beside the routing rules of the host (decision 91). The routes to the router are in the table
// local, which the kernel consults before any rule of an operator or a VPN. The rules that select an address of the host get copies
// for its stand-in, see [plan.ChooseStandIns].

// A hostRouting is what an update has relied on and added in the host's routes and routing rules.
type hostRouting struct {
	floating []netip.Addr
	standIns plan.StandIns
	routes   []netip.Prefix // the destinations of the routes to the router
}

// A routingPlan contains the stand-ins that the host's routing rules need, and the changes of the copies.
type routingPlan struct {
	standIns          plan.StandIns
	outdated, missing []plan.SourceRule
}

// prepareRouting adds the IPv4 routes to the router, corrects the copies of the host's rules, and returns the stand-ins. If it cannot
// change a copy, it only sets copiesErr.
func (r *Router) prepareRouting(ctx context.Context, host *kernel, s *state.State) (plan.StandIns, error) {
	r.routing = &hostRouting{floating: slices.Collect(maps.Keys(s.Floating))}
	p, err := r.planRouting(ctx, host, r.routing.floating)
	if err != nil {
		return nil, err
	}
	r.routing.standIns = p.standIns
	if len(p.outdated)+len(p.missing) > 0 {
		r.copiesErr = host.Do(func() error { return changeCopies(p.outdated, p.missing) })
	}
	destinations := []netip.Prefix{plan.RouterAddress}
	if len(s.Floating) > 0 {
		destinations = append(destinations, plan.Aliases)
	}
	if slices.ContainsFunc(slices.Collect(maps.Keys(p.standIns)), netip.Addr.Is4) {
		destinations = append(destinations, plan.StandInRange)
	}
	return p.standIns, r.routeToRouter(host, destinations...)
}

// RoutingDiffers reports whether the host's routing rules or addresses need other stand-ins or copies than the last update has made,
// or a route to the router is gone. It also returns true if it cannot read them.
func (r *Router) RoutingDiffers(ctx context.Context) bool {
	if r.routing == nil {
		return false
	}
	host, err := openKernel(r.cfg.HostNamespace)
	if err != nil {
		return true
	}
	defer host.close()
	p, err := r.planRouting(ctx, host, r.routing.floating)
	if err != nil || len(p.outdated)+len(p.missing) > 0 || !maps.Equal(p.standIns, r.routing.standIns) {
		return true
	}
	routed, err := host.routedToRouter()
	return err != nil || slices.ContainsFunc(r.routing.routes, func(to netip.Prefix) bool { return !routed[to] })
}

// planRouting reads the host's routing rules and addresses. A floating address gets its stand-in before the host holds it.
func (r *Router) planRouting(ctx context.Context, host *kernel, floating []netip.Addr) (p routingPlan, err error) {
	var rules []hostRule
	err = host.Do(func() (err error) {
		rules, err = readHostRules()
		return err
	})
	if err != nil {
		return p, err
	}
	var copies []plan.SourceRule
	if originals := rulesToCopy(rules); len(originals) > 0 {
		addresses, err := check.HostAddresses(host.Handle)
		if err != nil {
			return p, err
		}
		p.standIns, copies = plan.ChooseStandIns(originals, append(addresses, floating...))
	}
	if len(copies) > 0 && !r.supportsStandIns(ctx) {
		p.standIns, copies = nil, nil
	}
	p.outdated, p.missing = compareCopies(rules, copies)
	return p, nil
}

func rulesToCopy(rules []hostRule) (originals []plan.SourceRule) {
	for _, r := range rules {
		if r.needsCopy() {
			originals = append(originals, r.SourceRule)
		}
	}
	return originals
}

// supportsStandIns reports whether the kernel accepts the rules for stand-ins. Without this trial, a refusal would cost the host all
// of its rules. After a failure, it tries again at the next comparison.
func (r *Router) supportsStandIns(ctx context.Context) bool {
	if r.acceptsStandIns || time.Since(r.standInsFailed) < CheckInterval {
		return r.acceptsStandIns
	}
	err := tryStandIns(ctx)
	if err != nil && ctx.Err() == nil {
		if r.standInsFailed.IsZero() {
			r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "the answers of published ports cannot follow the host's routing rules", slog.Any("err", err))
		}
		r.standInsFailed = time.Now()
	}
	r.acceptsStandIns = err == nil
	return r.acceptsStandIns
}

// tryStandIns loads the rules for stand-ins into a namespace of their own. Recent kernels refuse them in a user namespace.
func tryStandIns(ctx context.Context) error {
	return netns.DoNew(func() error { return nftables.TryTables(ctx, plan.SampleStandInTable()) })
}

// compareCopies returns the copies to delete from rules, and then those to add, so that rules has the wanted ones.
//
// The kernel puts a new rule after the others with its priority. So the copies for one stand-in with one priority are replaced
// together. A copy also must not precede its original: "ip rule del priority N" deletes the first rule with that priority.
func compareCopies(rules []hostRule, wanted []plan.SourceRule) (outdated, missing []plan.SourceRule) {
	type group struct {
		standIn  netip.Prefix
		priority uint32
	}
	groupOf := func(r plan.SourceRule) group { return group{r.Source, r.Priority} }
	have, want := map[group][]plan.SourceRule{}, map[group][]plan.SourceRule{}
	misplaced, originals := map[group]bool{}, map[plan.SourceRule]bool{}
	for _, r := range rules {
		g, withoutSource := groupOf(r.SourceRule), plan.SourceRule{Priority: r.Priority, Rest: r.Rest}
		if r.needsCopy() {
			originals[withoutSource] = true
		} else if r.IsCopy() {
			have[g], misplaced[g] = append(have[g], r.SourceRule), misplaced[g] || !originals[withoutSource]
		}
	}
	for _, r := range wanted {
		want[groupOf(r)] = append(want[groupOf(r)], r)
	}
	isCorrect := func(g group) bool { return !misplaced[g] && slices.Equal(have[g], want[g]) }
	for g, copies := range have {
		if !isCorrect(g) {
			outdated = append(outdated, copies...)
		}
	}
	for g, copies := range want {
		if !isCorrect(g) {
			missing = append(missing, copies...)
		}
	}
	return outdated, missing
}

// changeCopies deletes and adds copies. The caller's thread is in the host's namespace.
func changeCopies(outdated, missing []plan.SourceRule) (err error) {
	for _, r := range outdated {
		err = errors.Join(err, deleteCopy(r))
	}
	for _, r := range missing {
		err = errors.Join(err, addCopy(r))
	}
	return err
}

// deleteCopies deletes all copies, also those of an earlier process. The caller's thread is in the host's namespace.
func deleteCopies() error {
	rules, err := readHostRules()
	if err != nil {
		return err
	}
	return changeCopies(compareCopies(rules, nil))
}

// routeToRouter makes the host send the packets for some destinations to its router, whatever its routing rules say. The routes end
// with the link.
func (r *Router) routeToRouter(host *kernel, destinations ...netip.Prefix) error {
	link, err := host.LinkByName(plan.HostLink)
	if err != nil {
		return fmt.Errorf("link %s: %w", plan.HostLink, err)
	}
	for _, to := range destinations {
		to, router := to.Masked(), plan.RouterAddress.Addr()
		if to.Addr().Is6() {
			router = containerip.ToIPv6(router)
		}
		// systemd-networkd does not delete routes of this protocol.
		route := &netlink.Route{Table: unix.RT_TABLE_LOCAL, Protocol: unix.RTPROT_KERNEL, Dst: netns.IPNet(to), LinkIndex: link.Attrs().Index}
		if to.Contains(router) {
			route.Scope = netlink.SCOPE_LINK
		} else {
			route.Gw = router.AsSlice()
		}
		if err := host.RouteReplace(route); err != nil {
			return fmt.Errorf("route %s to link %s: %w", to, plan.HostLink, err)
		}
		r.routing.routes = append(r.routing.routes, to)
	}
	return nil
}

// routedToRouter returns the destinations of the routes of routeToRouter.
func (k *kernel) routedToRouter() (map[netip.Prefix]bool, error) {
	link, err := k.FindLink(plan.HostLink)
	if err != nil || link == nil {
		return nil, err
	}
	routes, err := netns.List(func() ([]netlink.Route, error) {
		filter := &netlink.Route{Table: unix.RT_TABLE_LOCAL, LinkIndex: link.Attrs().Index}
		return k.RouteListFiltered(netlink.FAMILY_ALL, filter, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_OIF)
	})
	if err != nil {
		return nil, fmt.Errorf("list the routes of link %s: %w", plan.HostLink, err)
	}
	routed := map[netip.Prefix]bool{}
	for _, r := range routes {
		routed[prefixOf(r.Dst)] = true
	}
	return routed, nil
}
