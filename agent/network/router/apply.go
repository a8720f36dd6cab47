package router

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/check"
	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
)

// routerSettings are the settings of the router's namespace. New links get the default ones.
var routerSettings = [][2]string{
	{"ipv4/ip_forward", "1"},
	{"ipv4/conf/all/rp_filter", "0"},
	{"ipv4/conf/default/rp_filter", "0"},
	{"ipv4/conf/default/route_localnet", "1"}, // for the name server
	{"ipv4/conf/all/send_redirects", "0"},
	{"ipv4/conf/default/send_redirects", "0"},
	// All routers have the same address on the link to their host, so another router would drop an error from that address.
	{"ipv4/icmp_errors_use_inbound_ifaddr", "1"},
	{"ipv4/icmp_ratelimit", "0"},            // else the router refuses only the first connections at once
	{"ipv6/conf/default/disable_ipv6", "1"}, // links with IPv6 addresses turn it on
	{"ipv6/conf/all/forwarding", "1"},
	{"ipv6/icmp/ratelimit", "0"},
	// A client can open its next connection from the port of one that a container has reset. In this time, the
	// kernel would send it to the same container, which may have ended. The chain route_reply needs a time
	// that is no longer than the pause before a client repeats its SYN.
	{tcpTimeoutClose, "1"},
	// The same applies to an attempt without an answer, which the kernel would remember for two minutes. If an answer takes
	// longer than this, the client's next SYN begins a new flow.
	{"netfilter/nf_conntrack_tcp_timeout_syn_sent", "5"},
	// Else the kernel does not translate the addresses of a packet outside of the TCP window, such as a late copy. Its
	// receiver would not know the sender, and reset the connection.
	{"netfilter/nf_conntrack_tcp_be_liberal", "1"},
}

// tcpTimeoutClose is how long the kernel remembers a TCP connection after its reset, in seconds.
const tcpTimeoutClose = "netfilter/nf_conntrack_tcp_timeout_close"

// apply compares all objects of the kernel with the plan, and corrects them. It returns the result for each connected task.
func (r *Router) apply(ctx context.Context, c *comparison) (map[id.ID]error, error) {
	s := c.avoiding
	r.ipv6Err, r.tunnelErr, r.copiesErr, r.filtersErr = nil, nil, nil, nil
	if !s.NeedsRouter() {
		return nil, r.Remove(ctx)
	}
	host, err := openKernel(r.cfg.HostNamespace)
	if err != nil {
		return nil, err
	}
	defer host.close()
	router, err := r.create(host)
	if err != nil {
		return nil, err
	}
	defer router.close()
	u, closed, err := r.prepareHost(host, s)
	if err != nil {
		return nil, err
	}
	clients, err := r.findIPv6Clients(host)
	if err != nil {
		return nil, err
	}
	if u.StandIns, err = r.prepareRouting(ctx, host, s); err != nil { // before the rules that use the routes
		return nil, err
	}
	input, err := r.prepareInput(ctx, host, s)
	if err != nil {
		return nil, err
	}
	next := &plan.Basis{State: s, Attached: c.Attached, Key: r.key, Underlay: u, IPv6: clients, Input: input, HadTeams: r.hadTeams}
	if err := enlargeHostLink(host, router, u.MTU); err != nil {
		return nil, err
	}
	return r.correct(ctx, c, host, router, next, closed)
}

// correct makes the objects match next. It can give way between the steps whose time grows with the number of tasks.
func (r *Router) correct(ctx context.Context, c *comparison, host, router *kernel, next *plan.Basis, closed []string) (map[id.ID]error, error) {
	compared, all := time.Now(), next.Plan()
	want, ipv6 := all.IPv4, all.IPv6
	if c.givesWay() {
		return nil, ErrGaveWay
	}
	c.beginChanges(next)
	have, err := r.prepareBackends(router, want, ipv6)
	if err != nil {
		return nil, err
	}
	if c.givesWay() {
		return nil, ErrGaveWay
	}
	if err := r.filter(ctx, host, router, want, ipv6, closed); err != nil {
		return nil, err
	}
	if c.givesWay() {
		return nil, ErrGaveWay
	}
	gone, err := router.removeRoutes(want, have) // first, so that nothing uses a link when it is deleted
	if err != nil {
		return nil, err
	}
	results, err := r.connect(ctx, host, router, want)
	if err == nil {
		if r.tunnelErr != nil {
			ipv6 = withoutOtherRouters(ipv6)
		}
		r.ipv6Err = r.connectIPv6(host, router, want.Containers, ipv6)
		r.hasIPv6 = len(r.firewall.Content()) > 1 && len(ipv6.Routes) > 0
	}
	if err == nil && r.tunnelErr == nil {
		err = r.record(router, next, c.Index)
	}
	if err == nil && r.tunnelErr == nil && errors.Join(slices.Collect(maps.Values(results))...) == nil {
		r.last, r.target, r.compared = next, c.Target, compared
	}
	return results, errors.Join(err, r.cleanUpAll(host, router, want, next.Underlay, gone))
}

// record stores the index of a comparison in the kernel, unless the plan lacks the other nodes.
func (r *Router) record(router *kernel, b *plan.Basis, index uint64) error {
	if len(b.State.Peers) > 0 && !r.cannotEncrypt(b.State) && !b.Underlay.Address.IsValid() {
		return errors.New("the host has no route to the other nodes")
	}
	r.unrecorded = 0
	return setIndex(router, index)
}

// prepareHost finds out how packets leave the host. closed contains the links that do not forward them yet.
func (r *Router) prepareHost(host *kernel, s *state.State) (u plan.Underlay, closed []string, err error) {
	r.hostSettings = nil
	if u, err = host.findUnderlay(s, r.cfg.Address); err != nil {
		return u, nil, err
	}
	// Processes of the host reach published ports from loopback addresses.
	const localnet = "ipv4/conf/" + plan.HostLink + "/route_localnet"
	var f hostForwarding
	err = host.Do(func() error {
		if f, err = readForwarding(u.Links); err != nil {
			return err
		}
		f.settings[localnet] = "1"
		return netns.SetSysctl(localnet, "1")
	})
	if err != nil {
		return u, nil, fmt.Errorf("forward packets of the host: %w", err)
	}
	r.hostSettings, u.RouterOnly = f.settings, f.routerOnly
	return u, f.closed, nil
}

// hostHasChanged reports whether another program has changed the host's rules or settings since they
// were last correct. It costs one request to the kernel and a few reads.
func (r *Router) hostHasChanged() bool {
	if r.hostFirewall.Content() == nil || r.hostSettings == nil {
		return false
	}
	changed := false
	err := netns.Do(r.cfg.HostNamespace, func() error {
		changed = !r.hostFirewall.IsCurrent() || foreign.ReadLegacyLayout() != r.legacyLayout || r.replayFiltersDiffer()
		for name, want := range r.hostSettings {
			value, err := netns.Sysctl(name)
			changed = changed || err != nil || value != want // the link can be gone
		}
		if _, forwards := r.hostSettings[forwardingIPv6]; forwards {
			links, err := routerOnlyIPv6(r.cfg.files())
			changed = changed || err != nil || !slices.Equal(links, r.routerOnlyIPv6) // there can be a new one
		}
		return nil
	})
	return changed || err != nil
}

// prepareBackends adds the routes that the new rules need at once, for both families. Without them, the
// router would refuse connections until the other objects are correct, too. It returns the routes and what
// belongs to them as they were.
func (r *Router) prepareBackends(router *kernel, want, ipv6 plan.Objects) (have plan.Objects, err error) {
	if have, err = router.readRoutes(); err != nil {
		return have, err
	}
	// The link to the other nodes can be off. apply turns it on, adds what is missing, and reports errors.
	_ = router.addBackends(want, have)
	if len(ipv6.Routes) == 0 || len(r.firewall.Content()) < 2 {
		return have, nil
	}
	if have, err := router.overIPv6().readRoutes(); err == nil {
		_ = router.overIPv6().addBackends(ipv6, have)
	}
	return have, nil
}

// rulesHaveChanged reports whether another program has changed the rules of the router since they were
// last correct, or deleted the router. It costs one request to the kernel.
func (r *Router) rulesHaveChanged() bool {
	if r.firewall.Content() == nil {
		return false
	}
	current := false
	err := netns.Do(r.Namespace(), func() error {
		current = r.firewall.IsCurrent()
		return nil
	})
	return err != nil || !current
}

// filter changes the rules of the router and the host. This comes before new links and most new routes,
// so no packet uses them without the rules. When the host has its rules, the closed links begin to forward packets.
func (r *Router) filter(ctx context.Context, host, router *kernel, want, ipv6 plan.Objects, closed []string) error {
	return errors.Join(
		router.Do(func() error { return r.firewall.Apply(ctx, r.tables(ctx, want.Router, ipv6.Router)...) }),
		host.Do(func() error {
			checked := r.hostFirewall.Generation()
			if !r.hostFirewall.IsCurrent() {
				var err error
				if checked, err = routerException.AcceptForwarded(); err != nil && ctx.Err() == nil {
					r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "cannot put the rules for containers in their place in another firewall of this host", slog.Any("err", err))
				}
			}
			r.acceptLegacy(ctx)
			if err := r.hostFirewall.ApplyAfter(ctx, checked, r.tables(ctx, want.Host, ipv6.Host)...); err != nil {
				return err
			}
			r.hostRules, _ = nftables.ReadHandles() // without them, the rules count as lost
			return forward(closed)
		}),
	)
}

// acceptLegacy makes legacy iptables accept packets of containers. It logs each failure once. The caller's
// thread is in the host's namespace.
func (r *Router) acceptLegacy(ctx context.Context) {
	text := ""
	var err error
	if r.legacyLayout, err = routerException.AcceptLegacy(ctx); err != nil {
		text = err.Error()
	}
	if text != "" && text != r.legacyErr && ctx.Err() == nil {
		r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "cannot put the rules for containers in their place in legacy iptables", slog.String("err", text))
	}
	r.legacyErr = text
}

// create creates the router's namespace and its link to the host if they are missing.
func (r *Router) create(host *kernel) (*kernel, error) {
	if err := os.MkdirAll(r.cfg.files(), 0o700); err != nil {
		return nil, fmt.Errorf("create directory: %w", err)
	}
	if err := recordForwarding(r.cfg.files()); err != nil { // before the first change
		return nil, err
	}
	path := r.Namespace()
	if !netns.Exists(path) {
		r.Close()
		r.firewall, r.ipv6Links = nftables.Firewall{}, nil
		if r.udpPorts == nil {
			r.udpPorts = plan.UDPPorts{} // a host without a router publishes none
		}
		if r.floatingUDPPorts == nil {
			r.floatingUDPPorts = plan.FloatingUDPPorts{}
		}
	}
	if err := netns.Create(path); err != nil {
		return nil, err
	}
	router, err := openKernel(path)
	if err != nil {
		return nil, err
	}
	err = router.Do(func() error {
		for _, s := range routerSettings {
			if err := netns.SetSysctl(s[0], s[1]); err != nil && !errors.Is(err, fs.ErrNotExist) { // IPv6 can be turned off, and the first rules load conntrack
				return fmt.Errorf("settings of the router: %w", err)
			}
		}
		return nil
	})
	if err == nil {
		err = connectHost(host, router, hostHardwareAddr(r.cfg.RunDir))
	}
	if err != nil {
		router.close()
		return nil, err
	}
	return router, nil
}

// connect changes the links, and adds the routes. If the links to other routers fail, it sets tunnelErr and does the rest.
func (r *Router) connect(ctx context.Context, host, router *kernel, want plan.Objects) (map[id.ID]error, error) {
	if err := r.removeVXLAN(ctx, router, want); err != nil { // the former link may send packets without encryption
		return nil, err
	}
	if r.tunnelErr = r.connectRouters(ctx, host, router, want); r.tunnelErr != nil {
		want = withoutOtherRouters(want)
	}
	if errors.Is(r.tunnelErr, unix.EADDRINUSE) {
		r.tunnelErr = fmt.Errorf("%w: %s", r.tunnelErr, check.PortHint)
	}
	results, err := connectContainers(router, want.Containers, r.TaskNamespace)
	if err != nil {
		return results, err
	}
	have, err := router.readRoutes() // the kernel deletes routes with their link
	if err != nil {
		return results, err
	}
	return results, router.addRoutes(want, have)
}

// withoutOtherRouters returns o without the objects that need the links to other routers.
func withoutOtherRouters(o plan.Objects) plan.Objects {
	leadsThere := func(link string) bool { return link == overlay.VXLANLink || link == overlay.WireGuardLink }
	o.Tunnels, o.Routes, o.Neighbours = nil, maps.Clone(o.Routes), maps.Clone(o.Neighbours)
	maps.DeleteFunc(o.Routes, func(_ plan.RouteKey, to plan.Hop) bool { return leadsThere(to.Link) })
	maps.DeleteFunc(o.Neighbours, func(n plan.Neighbour, _ overlay.HardwareAddr) bool { return leadsThere(n.Link) })
	return o
}

// TunnelError returns why the last update could not set up the links to other nodes, or nil. It has still connected the containers.
func (r *Router) TunnelError() error { return r.tunnelErr }

// routerException lets the packets of containers pass.
var routerException = foreign.Exception{Link: plan.HostLink, Comment: "skep"}
