package plan

import (
	_ "embed" // for the rules
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/id"
)

// Clients reach published ports over IPv6, too, and the containers of some networks reach each other and the outside.
// For that, containers and routers have a second address, which follows from the IPv4 one, see package containerip. So
// the IPv6 objects follow from those for IPv4.

var (
	//go:embed router_ipv6.nft
	routerIPv6Rules string
	//go:embed host_ipv6.nft
	hostIPv6Rules string
)

// AnywhereIPv6 is the destination of a default route for IPv6.
var AnywhereIPv6 = netip.MustParsePrefix("::/0")

const (
	// IPv6Metric is the metric that the kernel gives an IPv6 route without one.
	IPv6Metric = 1024
	// MinIPv6MTU is the MTU below which the kernel turns IPv6 off for a link.
	MinIPv6MTU = 1280
)

// An IPv6Host describes how IPv6 clients reach this host.
type IPv6Host struct {
	// HasClients is true if the host has an address for them.
	HasClients bool
	// RouterOnly contains the links that forward packets only to the router.
	RouterOnly []string
	// Link is the hardware address of the host's link to its router.
	Link overlay.HardwareAddr
}

// planIPv6 returns the objects for IPv6. o is the plan for the same state.
func planIPv6(s *state.State, o Objects, u Underlay, h IPv6Host) Objects {
	v6 := Objects{
		Containers: map[id.ID]Container{}, Routes: map[RouteKey]Hop{},
		Rules:      map[Rule]none{{Priority: priorityMain, Table: TableMain}: {}}, // the kernel's own one
		Neighbours: map[Neighbour]overlay.HardwareAddr{}, Tunnels: map[overlay.HardwareAddr]netip.Addr{},
		Router: newRuleset(routerIPv6Rules), Host: newRuleset(""),
	}
	v6.Router.Family, v6.Host.Family = "ip6", "ip6"
	if !needsIPv6(s) || !carriesIPv6(s, u) {
		return v6
	}
	v6.VXLAN = o.VXLAN
	v6.addIPv6Routes(o, h)
	v6.addIPv6Containers(s, o)
	v6.addIPv6Networks(s, h)
	v6.Router.copyToIPv6(o.Router, s.IPv6Subnets())
	if h.HasClients {
		v6.Host.Rules = hostIPv6Rules
		v6.Host.copyToIPv6(o.Host, nil)
		v6.Host.addRouterOnly(h.RouterOnly)
		v6.Host.addFloating(s, netip.Addr.Is6)
	}
	v6.addFloatingTargets(o.floating, netip.Addr.Is6)
	return v6
}

// needsIPv6 reports whether this node has a published port, a floating address or a network with IPv6.
func needsIPv6(s *state.State) bool {
	return s.HasPorts() || len(s.Floating) > 0 || len(s.IPv6Subnets()) > 0
}

// carriesIPv6 reports whether the links of containers are large enough for IPv6.
func carriesIPv6(s *state.State, u Underlay) bool {
	return containerMTU(s, u) >= MinIPv6MTU
}

// addIPv6Routes adds the ways to the host and to the other nodes.
func (o *Objects) addIPv6Routes(from Objects, h IPv6Host) {
	o.Routes[RouteKey{TableMain, containerip.IPv6Prefix, lastMetric}] = Hop{}
	for r, to := range from.Routes {
		if r.Destination == Anywhere {
			o.Routes[RouteKey{r.Table, AnywhereIPv6, IPv6Metric}] = Hop{to.Link, containerip.ToIPv6(to.Via)}
		}
	}
	for r := range from.Rules {
		if r.Priority != priorityDefault { // the kernel has it only for IPv4
			o.Rules[r] = none{}
		}
	}
	o.Neighbours[Neighbour{Uplink, containerip.ToIPv6(HostAddress.Addr())}] = h.Link
	for to, host := range from.Tunnels {
		o.Tunnels[to.Number().SolicitedHardwareAddr()] = host
	}
}

// addIPv6Networks adds the permissions of the networks with IPv6. Without an address for other machines, the host
// would not forward packets to the outside, and clients would only notice it by a timeout.
func (o *Objects) addIPv6Networks(s *state.State, h IPv6Host) {
	for _, n := range s.Networks {
		for _, p := range n.Subnets {
			from := containerip.ToIPv6Prefix(p).String()
			if n.IPv6 && !n.Internal && h.HasClients {
				o.Router.Elements[Element{"outgoing", from}] = ""
			}
			for _, q := range n.Subnets {
				if n.IPv6 && !n.Isolated {
					o.Router.Elements[Element{"allowed", from + " . " + containerip.ToIPv6Prefix(q).String()}] = ""
				}
			}
		}
	}
}

// addIPv6Containers adds the containers with IPv6 addresses, on any node, and the successors of stopping ones.
func (o *Objects) addIPv6Containers(s *state.State, from Objects) {
	for x, t := range s.Tasks.All() {
		addresses := s.IPv6Addresses(t)
		c, isHere := from.Containers[x]
		for _, address := range addresses {
			a := containerip.ToIPv6(address)
			if successor, has := from.Router.Elements[Element{"draining", address.String()}]; has {
				o.Router.Elements[Element{"draining", a.String()}] = elementToIPv6(successor)
			}
			if to, has := from.Routes[hostRoute(address)]; has && !t.Lost { // the rules refuse an address without a route
				o.Routes[RouteKey{TableMain, netip.PrefixFrom(a, a.BitLen()), IPv6Metric}] = Hop{to.Link, containerip.ToIPv6(to.Via)}
			}
			if isHere {
				o.Neighbours[Neighbour{c.Link, a}] = c.HardwareAddr
			}
		}
		if isHere && len(addresses) > 0 {
			o.Containers[x] = ipv6Container(s, t, c, addresses)
		}
	}
}

// ipv6Container returns the IPv6 part of the link of a task. addresses are those of IPv6Addresses.
func ipv6Container(s *state.State, t state.Task, c Container, addresses []netip.Addr) Container {
	out := Container{Link: c.Link, HardwareAddr: c.HardwareAddr, MTU: c.MTU, Source: containerip.ToIPv6(addresses[0]), Sources: map[netip.Prefix]netip.Addr{}}
	for _, a := range addresses {
		out.Addresses = append(out.Addresses, singleIP(containerip.ToIPv6(a)))
	}
	for _, a := range t.Attachments {
		if n := s.Networks[a.Network]; n.IPv6 && a.Address != addresses[0] {
			for _, p := range n.Subnets {
				out.Sources[containerip.ToIPv6Prefix(p)] = containerip.ToIPv6(a.Address)
			}
		}
	}
	return out
}

// copyToIPv6 adds the elements of the IPv4 table from that IPv6 needs, too, and their balancers. subnets are those of the
// networks with IPv6.
func (r Ruleset) copyToIPv6(from Ruleset, subnets []netip.Prefix) {
	for name := range from.Balancers {
		if strings.HasPrefix(name, PortBalancer) {
			r.Balancers[name] = none{}
		}
	}
	for e, value := range from.Elements {
		switch e.Set {
		case "ports", "node_marks", "node_zones", "checked_links":
		case "tcp_backends", "udp_backends":
			value = elementToIPv6(value)
		case "published":
			e.Key = elementToIPv6(e.Key)
		case "vips", "backends", "hairpin", "metadata_clients", "placed", "draining_services", "task_services":
			if !contain(subnets, e.Key) {
				continue
			}
			switch e.Key = elementToIPv6(e.Key); e.Set {
			case "vips":
				r.Balancers[strings.TrimPrefix(value, Jump)] = none{}
			case "backends":
				value = elementToIPv6(value)
			case "hairpin": // twice the same address
				address, _, _ := strings.Cut(e.Key, " ")
				e.Key = address + " . " + address
			}
		default:
			continue
		}
		r.Elements[e] = value
	}
}

// contain reports whether the IPv4 address at the beginning of an element's key is in one of the subnets.
func contain(subnets []netip.Prefix, key string) bool {
	if len(subnets) == 0 {
		return false
	}
	address, _, _ := strings.Cut(key, " ")
	a := netip.MustParseAddr(address)
	return slices.ContainsFunc(subnets, func(p netip.Prefix) bool { return p.Contains(a) })
}

// elementToIPv6 replaces the IPv4 address at the beginning of an element's key or value.
func elementToIPv6(text string) string {
	address, rest, more := strings.Cut(text, " ")
	if address = containerip.ToIPv6(netip.MustParseAddr(address)).String(); more {
		address += " " + rest
	}
	return address
}
