package router

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/internal/id"
)

// foreignLinkError is the error for a link with one of this package's names that it did not create.
func foreignLinkError(link netlink.Link, where string) error {
	return fmt.Errorf("link %s exists in the network namespace of %s, and this daemon did not create it: delete or rename it", link.Attrs().Name, where)
}

func isVeth(link netlink.Link, a overlay.HardwareAddr) bool {
	return link.Type() == "veth" && link.Attrs().HardwareAddr.String() == a.String()
}

// hostHardwareAddr is the hardware address of the host's link to its router. It differs between
// daemons with other run directories, so none uses the link of another.
func hostHardwareAddr(runDir string) overlay.HardwareAddr {
	sum := sha256.Sum256([]byte(runDir))
	return overlay.HardwareAddr{0x02, 0x5e, sum[0], sum[1], sum[2], sum[3]}
}

// connectHost creates the link between the host and its router.
func connectHost(host, router *kernel, a overlay.HardwareAddr) error {
	outer, err := host.FindLink(plan.HostLink)
	if err != nil {
		return err
	}
	if outer != nil && !isVeth(outer, a) {
		return foreignLinkError(outer, "the host")
	}
	inner, err := router.FindLink(plan.Uplink)
	if err != nil {
		return err
	}
	if outer != nil && inner == nil { // the link leads to a former router
		if err := host.DeleteLink(outer); err != nil {
			return err
		}
		outer = nil
	}
	if outer == nil {
		veth := netlink.NewVeth(netlink.NewLinkAttrs())
		veth.Name, veth.HardwareAddr = plan.HostLink, a.Bytes()
		veth.PeerName, veth.PeerNamespace = plan.Uplink, router.FD()
		if err := host.LinkAdd(veth); err != nil {
			return fmt.Errorf("create link %s: %w", plan.HostLink, err)
		}
	}
	return errors.Join(host.Activate(plan.HostLink, plan.HostAddress), router.Activate("lo", netip.Prefix{}), router.Activate(plan.Uplink, plan.RouterAddress))
}

// maxVethMTU is the largest MTU that the kernel accepts for a veth link.
const maxVethMTU = 65535

// enlargeHostLink lets the link between the host and its router carry packets of the given size, that of the host's own link.
// Clients of published ports send as large ones as the container accepts, and many firewalls drop the error that would make
// them send smaller ones. A container that started without encryption accepts larger ones than a new container.
func enlargeHostLink(host, router *kernel, mtu int) error {
	mtu = min(mtu, maxVethMTU)
	return errors.Join(host.enlarge(plan.HostLink, mtu), router.enlarge(plan.Uplink, mtu))
}

// enlarge gives a link at least the given MTU. It never reduces that, because connected containers keep theirs.
func (k *kernel) enlarge(name string, mtu int) error {
	link, err := k.LinkByName(name)
	if err == nil && link.Attrs().MTU < mtu {
		err = k.LinkSetMTU(link, mtu)
	}
	if err != nil {
		return fmt.Errorf("link %s: MTU %d: %w", name, mtu, err)
	}
	return nil
}

// connectRouters creates, changes or deletes the links to the other routers. They are in the router,
// and their packets leave through the host. The caller has called removeVXLAN.
func (r *Router) connectRouters(ctx context.Context, host, router *kernel, want plan.Objects) error {
	if err := r.connectWireGuard(ctx, host, router, want.WireGuard, want.VXLAN); err != nil {
		return err
	}
	if want.VXLAN == (plan.VXLAN{}) {
		return nil
	}
	link, err := router.FindLink(overlay.VXLANLink) // the kernel deletes it with the WireGuard link
	if err != nil {
		return err
	}
	if link == nil {
		err = createVXLAN(host, router, want)
	} else if link.Attrs().MTU != want.VXLAN.MTU {
		err = router.LinkSetMTU(link, want.VXLAN.MTU)
	}
	if err != nil {
		return fmt.Errorf("link %s with UDP port %d and MTU %d: %w", overlay.VXLANLink, want.VXLAN.Port, want.VXLAN.MTU, err)
	}
	return router.Activate(overlay.VXLANLink, netip.PrefixFrom(want.VXLAN.Node.NextHop(), 32))
}

// removeVXLAN deletes the VXLAN link if it differs from the plan in more than the MTU.
func (r *Router) removeVXLAN(ctx context.Context, router *kernel, want plan.Objects) error {
	link, err := router.FindLink(overlay.VXLANLink)
	if err != nil || link == nil {
		return err
	}
	keep := link.Attrs().HardwareAddr.String() == want.VXLAN.Node.HardwareAddr().String()
	switch have := link.(type) {
	case *netlink.Vxlan:
		keep = keep && want.VXLAN == plan.VXLAN{Node: want.VXLAN.Node, Local: addrOf(have.SrcAddr), Port: uint16(have.Port), MTU: want.VXLAN.MTU}
	case *netlink.Tuntap:
		if keep = keep && want.WireGuard.Node != 0; !keep {
			err = r.stopTunnel(ctx) // it uses the link
		}
	default:
		return foreignLinkError(link, "the router")
	}
	if keep || err != nil {
		return err
	}
	return router.DeleteLink(link)
}

// createVXLAN creates the VXLAN link in the router. Its UDP socket is in the namespace of the request:
// the host's, or the router's if WireGuard carries the packets.
func createVXLAN(host, router *kernel, want plan.Objects) error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.HardwareAddr, attrs.MTU, attrs.Namespace = overlay.VXLANLink, want.VXLAN.Node.HardwareAddr().Bytes(), want.VXLAN.MTU, router.FD()
	link := &netlink.Vxlan{LinkAttrs: attrs, VxlanId: overlay.VXLANID, SrcAddr: want.VXLAN.Local.AsSlice(), Port: int(want.VXLAN.Port)}
	if want.WireGuard.Node == 0 {
		return host.LinkAdd(link)
	}
	below, err := router.LinkByName(overlay.WireGuardLink)
	if err != nil {
		return err
	}
	link.VtepDevIndex = below.Attrs().Index
	return router.LinkAdd(link)
}

// connectContainers creates the links of containers, and deletes those of containers that are
// gone. It returns the result for each container.
func connectContainers(router *kernel, want map[id.ID]plan.Container, namespace func(task id.ID) string) (map[id.ID]error, error) {
	all, err := netns.List(router.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	have := map[string]netlink.Link{}
	for _, link := range all {
		if strings.HasPrefix(link.Attrs().Name, plan.RouterPrefix) {
			have[link.Attrs().Name] = link
		}
	}
	results := map[id.ID]error{}
	for x, c := range want {
		link := have[c.Link]
		delete(have, c.Link)
		if results[x] = connect(router, x, c, link, namespace(x)); results[x] != nil {
			results[x] = fmt.Errorf("task %s: %w", x, results[x])
		}
	}
	var errs []error
	for _, link := range have {
		if isVeth(link, overlay.GatewayHardwareAddr) {
			errs = append(errs, router.DeleteLink(link))
		}
	}
	return results, errors.Join(errs...)
}

// connect creates the link of one container, unless it exists and is complete.
func connect(router *kernel, x id.ID, c plan.Container, link netlink.Link, namespace string) error {
	// The alias is set last, so a link without it is incomplete. It counts the subnets to which the container
	// has a route of its own.
	complete := "task " + x.String()
	alias := complete
	if len(c.Sources) > 0 {
		alias = fmt.Sprintf("%s, %d subnets", complete, len(c.Sources))
	}
	if link != nil {
		switch {
		case !isVeth(link, overlay.GatewayHardwareAddr):
			return foreignLinkError(link, "the router")
		case link.Attrs().Alias == alias:
			return nil
		case strings.HasPrefix(link.Attrs().Alias, complete): // a network has got another subnet
			return addSubnets(c, router, link, namespace, alias)
		}
		if err := router.DeleteLink(link); err != nil {
			return err
		}
	}
	inside, err := openKernel(namespace)
	if err != nil {
		return err
	}
	defer inside.close()
	veth := netlink.NewVeth(netlink.NewLinkAttrs())
	veth.Name, veth.HardwareAddr, veth.MTU = c.Link, overlay.GatewayHardwareAddr.Bytes(), c.MTU
	veth.PeerName, veth.PeerHardwareAddr, veth.PeerNamespace = plan.ContainerLink, c.HardwareAddr.Bytes(), inside.FD()
	if err := router.LinkAdd(veth); err != nil {
		return fmt.Errorf("create link %s: %w", c.Link, err)
	}
	if err := configureContainer(c, inside); err != nil {
		return err
	}
	if err := router.Activate(c.Link, netip.Prefix{}); err != nil {
		return err
	}
	if err := router.LinkSetAlias(veth, alias); err != nil {
		return fmt.Errorf("link %s: alias: %w", c.Link, err)
	}
	return nil
}

// addSubnets gives a connected container the routes to all subnets of its networks.
func addSubnets(c plan.Container, router *kernel, link netlink.Link, namespace, alias string) error {
	inside, err := openKernel(namespace)
	if err != nil {
		return err
	}
	defer inside.close()
	eth, err := inside.LinkByName(plan.ContainerLink)
	if err != nil {
		return fmt.Errorf("link %s: %w", plan.ContainerLink, err)
	}
	if err := addSources(c, inside, eth.Attrs().Index); err != nil {
		return err
	}
	if err := router.LinkSetAlias(link, alias); err != nil {
		return fmt.Errorf("link %s: alias: %w", c.Link, err)
	}
	return nil
}

// configureContainer gives the container its addresses and routes. Every packet goes to the router.
func configureContainer(c plan.Container, inside *kernel) error {
	link, err := inside.LinkByName(plan.ContainerLink)
	if err != nil {
		return fmt.Errorf("link %s: %w", plan.ContainerLink, err)
	}
	for _, a := range c.Addresses {
		if err := inside.AddrReplace(link, &netlink.Addr{IPNet: netns.IPNet(a), Flags: unix.IFA_F_NOPREFIXROUTE}); err != nil {
			return fmt.Errorf("link %s: address %s: %w", plan.ContainerLink, a, err)
		}
	}
	if err := errors.Join(inside.Activate("lo", netip.Prefix{}), inside.Activate(plan.ContainerLink, netip.Prefix{})); err != nil {
		return err
	}
	// The name server has a loopback address outside the container.
	if err := inside.Do(func() error { return netns.SetSysctl("ipv4/conf/"+plan.ContainerLink+"/route_localnet", "1") }); err != nil {
		return err
	}
	if err := inside.NeighSet(netlinkNeighbour(plan.Neighbour{Link: plan.ContainerLink, Address: plan.Gateway}, overlay.GatewayHardwareAddr, link.Attrs().Index)); err != nil {
		return fmt.Errorf("gateway %s: %w", plan.Gateway, err)
	}
	return errors.Join(
		inside.addVia(link.Attrs().Index, plan.TableMain, plan.Anywhere, c.Source),
		inside.addVia(link.Attrs().Index, unix.RT_TABLE_LOCAL, netip.PrefixFrom(plan.Nameserver, 32), c.Source),
		addSources(c, inside, link.Attrs().Index),
	)
}

// addSources adds the routes to the subnets that the container reaches from another address.
func addSources(c plan.Container, inside *kernel, link int) error {
	var errs []error
	for subnet, source := range c.Sources {
		errs = append(errs, inside.addVia(link, plan.TableMain, subnet, source))
	}
	return errors.Join(errs...)
}

// addVia adds a route of a container through its router. The container's packets get the source address.
func (k *kernel) addVia(link, table int, to netip.Prefix, source netip.Addr) error {
	r := netlinkRoute(plan.RouteKey{Table: table, Destination: to, Metric: 0}, plan.Hop{Link: plan.ContainerLink, Via: plan.Gateway}, link)
	r.Src = source.AsSlice()
	if err := k.RouteReplace(r); err != nil {
		return fmt.Errorf("route to %s: %w", to, err)
	}
	return nil
}
