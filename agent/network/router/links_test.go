package router

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
)

// TestAnEncryptedVXLANLinkSendsOnlyThroughWireGuard has a bridge in the place of the WireGuard link, which many kernels lack.
func TestAnEncryptedVXLANLinkSendsOnlyThroughWireGuard(t *testing.T) {
	networktest.NeedKernel(t)
	host, router := kernelOf(networktest.NewNamespace(t)), kernelOf(networktest.NewNamespace(t))
	s, _ := networktest.Example()
	s.Encryption = networktest.WireGuardOn
	basis := plan.Basis{State: networktest.Parse(t, s.StateOf(2)), Key: networktest.Key(2), Underlay: plan.Underlay{Address: netip.MustParseAddr("10.99.0.12"), MTU: 1500}}
	want := basis.Plan().IPv4
	below := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: overlay.WireGuardLink}}
	must(t, router.LinkAdd(below))

	must(t, createVXLAN(host, router, want))
	must(t, router.Activate(overlay.VXLANLink, netip.PrefixFrom(want.VXLAN.Node.NextHop(), 32)))
	must(t, router.addRoutes(plan.Objects{Tunnels: want.Tunnels}, plan.Objects{}))

	link, err := router.LinkByName(overlay.VXLANLink)
	must(t, err)
	if got, is := link.(*netlink.Vxlan); !is || got.VtepDevIndex != below.Index || addrOf(got.SrcAddr) != want.VXLAN.Local || got.Port != int(want.VXLAN.Port) {
		t.Errorf("got the link %+v, want %+v on link %d", link, want.VXLAN, below.Index)
	}
	have, err := router.readRoutes()
	if must(t, err); len(want.Tunnels) == 0 || !maps.Equal(have.Tunnels, want.Tunnels) {
		t.Errorf("got the tunnels %v, want %v", have.Tunnels, want.Tunnels)
	}
	if inHost, inRouter := usesPort(host.Namespace, want.VXLAN.Port), usesPort(router.Namespace, want.VXLAN.Port); inHost || !inRouter {
		t.Errorf("the UDP socket is in the host: %t, in the router: %t; want it only in the router", inHost, inRouter)
	}
}

func usesPort(n *netns.Namespace, port uint16) bool {
	return n.Do(func() error {
		c, err := net.ListenPacket("udp4", fmt.Sprint(":", port))
		if err != nil {
			return err
		}
		return c.Close()
	}) != nil
}
