package check

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/internal/containerip"
)

// maxAddresses limits the addresses of the host, and maxClients the routes of each family, that one check examines. It takes the
// first ones, after the default route.
const maxAddresses, maxClients = 64, 32

var (
	// Elsewhere stands for the machines behind a default route. It is reserved for documentation, and gets no packet.
	Elsewhere     = netip.MustParseAddr("203.0.113.200")
	elsewhereIPv6 = netip.MustParseAddr("2001:db8:ffff::200")
)

// HostAddresses returns the addresses of a host at which other machines can reach published ports.
func HostAddresses(host *netlink.Handle) (addresses []netip.Addr, err error) {
	all, err := netns.List(func() ([]netlink.Addr, error) { return host.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("list the host's addresses: %w", err)
	}
	for _, a := range all {
		if address := addrOf(a.IP); address.IsGlobalUnicast() && !containerip.IPv6Prefix.Contains(address) {
			addresses = append(addresses, address)
		}
	}
	return addresses, nil
}

func addrOf(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

// hostRoutes asks the kernel how the host routes packets. It does not send any.
type hostRoutes struct {
	*netns.Namespace
	names   map[int]string // of the links
	indexes map[string]int
}

func openHostRoutes(namespace string) (*hostRoutes, error) {
	host, err := netns.Open(namespace)
	if err != nil {
		return nil, err
	}
	links, err := netns.List(host.LinkList)
	if err != nil {
		host.Close()
		return nil, fmt.Errorf("list the host's links: %w", err)
	}
	h := &hostRoutes{Namespace: host, names: map[int]string{}, indexes: map[string]int{}}
	for _, link := range links {
		h.names[link.Attrs().Index], h.indexes[link.Attrs().Name] = link.Attrs().Name, link.Attrs().Index
	}
	return h, nil
}

// A packet is a question to the kernel.
type packet struct {
	from, to netip.Addr // from is zero if the host chooses it
	link     string     // on which it comes in; empty: a process of the host sends it
}

// command returns the command that asks the same question, in quotes.
func (p packet) command() string {
	return fmt.Sprintf(`"ip route get %s from %s iif %s"`, p.to, p.from, p.link)
}

// A route is the kernel's answer.
type route struct {
	hops []hop // sorted; empty if the host does not send the packet on
	err  error
}

type hop struct {
	link string
	via  netip.Addr // zero: the destination is on the link
}

func (r route) String() string {
	var texts []string
	for _, h := range r.hops {
		if h.via.IsValid() {
			texts = append(texts, fmt.Sprintf("%s on %s", h.via, h.link))
		} else {
			texts = append(texts, h.link)
		}
	}
	return cmp.Or(strings.Join(texts, " or "), "no link")
}

func (r route) equals(other route) bool { return slices.Equal(r.hops, other.hops) }

// leavesHost reports whether the route leads to another machine.
func (r route) leavesHost() bool {
	return len(r.hops) > 0 && !slices.Contains([]string{"", "lo", plan.HostLink}, r.hops[0].link)
}

// isRefused reports whether the host drops the packet, for another reason than a new link that does not forward packets yet.
func (r route) isRefused() bool { return r.err != nil && !errors.Is(r.err, unix.EHOSTUNREACH) }

// lookUp returns all hops of the route that a packet takes. Of several ones, the kernel would choose by the packet's addresses.
func (h *hostRoutes) lookUp(p packet) (r route) {
	found, err := h.RouteGetWithOptions(p.to.AsSlice(), &netlink.RouteGetOptions{SrcAddr: p.from.AsSlice(), IifIndex: h.indexes[p.link], FIBMatch: true})
	if err != nil || len(found) == 0 || found[0].Type != unix.RTN_UNICAST {
		return route{err: err}
	}
	if len(found[0].MultiPath) == 0 {
		return route{hops: []hop{{h.names[found[0].LinkIndex], addrOf(found[0].Gw)}}}
	}
	for _, path := range found[0].MultiPath {
		r.hops = append(r.hops, hop{h.names[path.LinkIndex], addrOf(path.Gw)})
	}
	slices.SortFunc(r.hops, func(a, b hop) int { return cmp.Or(cmp.Compare(a.link, b.link), a.via.Compare(b.via)) })
	return r
}

// sampleClients returns an address behind each route of each table that is not in own.
func (h *hostRoutes) sampleClients(own []netip.Addr) (clients []netip.Addr, err error) {
	routes, err := netns.List(func() ([]netlink.Route, error) {
		return h.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Type: unix.RTN_UNICAST}, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_TYPE)
	})
	if err != nil {
		return nil, fmt.Errorf("list the host's routes: %w", err)
	}
	byFamily := map[bool][]netip.Addr{true: {Elsewhere}, false: {elsewhereIPv6}}
	for _, r := range routes {
		if r.Dst == nil {
			continue
		}
		bits, _ := r.Dst.Mask.Size()
		client, found := sampleOf(netip.PrefixFrom(addrOf(r.Dst.IP), bits), own)
		if all := byFamily[client.Is4()]; found && len(all) < maxClients && !slices.Contains(all, client) {
			byFamily[client.Is4()] = append(all, client)
		}
	}
	return append(byFamily[true], byFamily[false]...), nil
}

// sampleOf returns the first address of a network that another machine can have.
func sampleOf(network netip.Prefix, own []netip.Addr) (a netip.Addr, found bool) {
	if a = network.Addr(); !a.IsGlobalUnicast() { // also that of a default route
		return a, false
	}
	if !network.IsSingleIP() {
		a = a.Next()
	}
	for slices.Contains(own, a) {
		a = a.Next()
	}
	return a, network.Contains(a)
}

// routesByMark reports whether a routing rule selects the packets that have a mark. It returns false if it cannot read the rules.
func (h *hostRoutes) routesByMark() bool {
	return slices.ContainsFunc([]int{netlink.FAMILY_V4, netlink.FAMILY_V6}, func(family int) bool {
		rules, _ := netns.List(func() ([]netlink.Rule, error) { return h.RuleList(family) }) // the kernel can lack the family
		return slices.ContainsFunc(rules, func(r netlink.Rule) bool { return r.Mark != 0 && !r.Invert })
	})
}
