package router

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/vishvananda/netlink"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/agent/network/check"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/agent/network/tunnel"
	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/id"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// maxObservations limits how often Observe reads the kernel. During the last time, Avoid waits.
const maxObservations = 4

// Observe returns the plan for a state, and what the kernel has of it. It changes nothing. If [Router.Avoid] changes the kernel
// meanwhile, it starts again with the resulting state.
func (r *Router) Observe(ctx context.Context, s *state.State, attached map[id.ID]bool) (plan.Objects, check.Observation, error) {
	for range maxObservations - 1 {
		last := r.last
		if want, have, err := r.observe(ctx, s, attached, r.beside); r.last == last || r.last == nil {
			return want, have, err
		}
		s = r.last.State
	}
	return r.observe(ctx, s, attached, func(work func() error) error { return work() })
}

// observe reads the kernel once. run gets the part that takes seconds for large tables.
func (r *Router) observe(ctx context.Context, s *state.State, attached map[id.ID]bool, run func(work func() error) error) (want plan.Objects, have check.Observation, err error) {
	if want, err = r.observeHost(ctx, s, attached, &have); err == nil {
		router, host := r.tables(ctx, want.Router, have.WantIPv6.Router), r.tables(ctx, want.Host, have.WantIPv6.Host)
		withIPv6 := r.supportsIPv6(ctx)
		err = run(func() (err error) {
			if have.HasRouter = netns.Exists(r.Namespace()); have.HasRouter {
				err = r.observeRouter(ctx, &have, withIPv6)
				have.Handshakes = latestHandshakes(s, have.Handshakes)
			}
			return errors.Join(err, observePlannedTables(ctx, &have, router, host))
		})
	}
	if err == nil {
		err = netns.Do(r.cfg.HostNamespace, func() error { return observeSockets(&have, s.Port, want.Host) })
	}
	return want, have, err
}

// observeHost adds the host's objects to have, and returns the plan, which depends on them.
func (r *Router) observeHost(ctx context.Context, s *state.State, attached map[id.ID]bool, have *check.Observation) (want plan.Objects, err error) {
	host, err := openKernel(r.cfg.HostNamespace)
	if err != nil {
		return want, err
	}
	defer host.close()
	u, err := host.findUnderlay(s, r.cfg.Address)
	if err != nil {
		return want, err
	}
	link, err := host.FindLink(plan.HostLink)
	if err != nil {
		return want, err
	}
	have.Links = map[string]int{}
	observeLink(have, link)
	if err := host.observeAliases(have, s, plan.Aliases); err != nil {
		return want, err
	}
	if err := host.Do(func() error { return observeHostSettings(ctx, have, &u) }); err != nil {
		return want, err
	}
	routing, err := r.planRouting(ctx, host, slices.Collect(maps.Keys(s.Floating)))
	if err != nil {
		return want, err
	}
	u.StandIns, have.StandIns, have.Address, have.Input = routing.standIns, routing.standIns, u.Address, r.input.mode
	basis := &plan.Basis{State: s, Attached: attached, Key: r.key, Underlay: u, Input: r.input.mode, HadTeams: r.hadTeams}
	if !r.supportsIPv6(ctx) {
		return basis.Plan().IPv4, host.Do(func() error { return observeHostTables(ctx, have, "ip") })
	}
	if basis.IPv6, err = r.findIPv6Clients(host); err != nil {
		return want, err
	}
	all := basis.Plan()
	want, have.WantIPv6 = all.IPv4, all.IPv6
	if have.WantIPv6.Host.Rules != "" {
		if err := host.observeAliases(have, s, containerip.ToIPv6Prefix(plan.Aliases)); err != nil {
			return want, err
		}
	}
	return want, host.Do(func() error {
		if have.WantIPv6.Host.Rules != "" {
			if err := observeSettings(have, "host", [][2]string{{forwardingIPv6, "1"}}); err != nil {
				return err
			}
		}
		return observeHostTables(ctx, have, "ip", "ip6")
	})
}

// observeHostTables reads the host's tables. The caller's thread is in the host's namespace.
func observeHostTables(ctx context.Context, o *check.Observation, families ...string) (err error) {
	o.HostTables, err = nftables.ReadTables(ctx, families...)
	return err
}

// observeHostSettings reads the settings of the host and the rules of other programs. It completes u. The caller's thread is in the
// host's namespace.
func observeHostSettings(ctx context.Context, o *check.Observation, u *plan.Underlay) error {
	f, err := readForwarding(u.Links)
	if err != nil {
		return err
	}
	u.RouterOnly = f.routerOnly
	settings := [][2]string{{"ipv4/conf/" + plan.HostLink + "/route_localnet", "1"}}
	for _, name := range f.closed {
		settings = append(settings, [2]string{forwardingOf(name), forContainers})
	}
	if err := observeSettings(o, "host", settings); err != nil {
		return err
	}
	if o.HostConnections, err = readConnections(); err != nil {
		return err
	}
	o.Firewalls, err = routerException.Inspect(ctx)
	return err
}

// observeRouter adds the objects of the router to have.
func (r *Router) observeRouter(ctx context.Context, have *check.Observation, withIPv6 bool) error {
	router, err := openKernel(r.Namespace())
	if err != nil {
		return err
	}
	defer router.close()
	if have.Objects, err = router.readRoutes(); err != nil {
		return err
	}
	families := []string{"ip"}
	if withIPv6 {
		families = append(families, "ip6")
		if have.IPv6, err = router.overIPv6().readRoutes(); err != nil {
			return err
		}
	}
	links, err := netns.List(router.LinkList)
	if err != nil {
		return fmt.Errorf("list links: %w", err)
	}
	return router.Do(func() (err error) {
		for _, link := range links {
			if observeLink(have, link); link.Attrs().Name != overlay.WireGuardLink {
				continue
			}
			if err := observeHandshakes(have, link, r.TunnelFile()); err != nil {
				return err
			}
		}
		if err := observeSettings(have, "router", routerSettings); err != nil {
			return err
		}
		if have.RouterConnections, err = readConnections(); err != nil {
			return err
		}
		have.RouterTables, err = nftables.ReadTables(ctx, families...)
		return err
	})
}

// observeHandshakes adds the last handshakes and the traffic of the link that encrypts. file is that
// of the tunnel process. The caller's thread is in the router.
func observeHandshakes(o *check.Observation, link netlink.Link, file string) (err error) {
	if link.Type() == "wireguard" {
		o.Encryption = localv1.LinkEncryption_LINK_ENCRYPTION_KERNEL
		o.Handshakes, o.Traffic, err = kernelHandshakes()
		return err
	}
	o.Encryption = localv1.LinkEncryption_LINK_ENCRYPTION_PROCESS
	o.Handshakes, o.Traffic, _ = tunnel.ReadStatus(file) // a process that does not answer does not work
	return nil
}

// observeLink adds a link if it is on. link may be nil.
func observeLink(o *check.Observation, link netlink.Link) {
	if link != nil && link.Attrs().Flags&net.FlagUp != 0 {
		o.Links[link.Attrs().Name] = link.Attrs().MTU
	}
}

// observeSettings reads settings of the thread's namespace. A missing one belongs to a missing link, or
// to a protocol that is off.
func observeSettings(o *check.Observation, where string, want [][2]string) error {
	for _, s := range want {
		value, err := netns.Sysctl(s[0])
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		o.Settings = append(o.Settings, check.Setting{Where: where, Name: s[0], Want: s[1], Have: value})
	}
	return nil
}

// readConnections returns the connections that the kernel tracks in the thread's namespace.
func readConnections() (c check.Connections, err error) {
	for name, to := range map[string]*int{"netfilter/nf_conntrack_count": &c.Tracked, "netfilter/nf_conntrack_max": &c.Limit} {
		value, err := netns.Sysctl(name)
		if err == nil {
			*to, err = strconv.Atoi(value)
		}
		if ignoreMissing(err) != nil { // the first rules load the module that has these files
			return c, fmt.Errorf("read %s: %w", name, err)
		}
	}
	return c, nil
}

// kernelHandshakes returns the last handshakes and the traffic of the kernel's WireGuard link in the
// thread's namespace.
func kernelHandshakes() (map[wgtypes.Key]time.Time, map[wgtypes.Key]overlay.Traffic, error) {
	c, err := wgctrl.New()
	if err != nil {
		return nil, nil, fmt.Errorf("link %s: %w", overlay.WireGuardLink, err)
	}
	defer c.Close() //nolint:errcheck // it is only a socket
	device, err := c.Device(overlay.WireGuardLink)
	if err != nil {
		return nil, nil, fmt.Errorf("link %s: %w", overlay.WireGuardLink, err)
	}
	traffic := map[wgtypes.Key]overlay.Traffic{}
	for _, p := range device.Peers {
		traffic[p.PublicKey] = overlay.Traffic{Received: uint64(p.ReceiveBytes), Sent: uint64(p.TransmitBytes)}
	}
	return handshakesOf(device), traffic, nil
}

func handshakesOf(device *wgtypes.Device) map[wgtypes.Key]time.Time {
	handshakes := map[wgtypes.Key]time.Time{}
	for _, p := range device.Peers {
		handshakes[p.PublicKey] = p.LastHandshakeTime
	}
	return handshakes
}

// observePlannedTables loads the planned rules into a namespace of their own and lists them, because nft
// prints rules in another form than it reads them.
func observePlannedTables(ctx context.Context, o *check.Observation, router, host []plan.Ruleset) error {
	return netns.DoNew(func() (err error) {
		for to, rules := range map[*nftables.Tables][]plan.Ruleset{&o.WantRouterTables: router, &o.WantHostTables: host} {
			if err := nftables.TryTables(ctx, rules...); err != nil {
				return err
			}
			var families []string
			for _, r := range rules {
				families = append(families, r.Family)
			}
			if *to, err = nftables.ReadTables(ctx, families...); err != nil {
				return err
			}
		}
		return nil
	})
}
