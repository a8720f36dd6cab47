package router

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/containerip"
)

// TestUnansweredConnectionsAreDeletedInBothFamilies sends packets to two containers that do not answer.
// Only the host of the first one is silent.
func TestUnansweredConnectionsAreDeletedInBothFamilies(t *testing.T) {
	networktest.NeedKernel(t)
	k := networktest.NewNamespace(t)
	silent, other := netip.MustParseAddr("10.0.1.12"), netip.MustParseAddr("10.0.1.13")
	all := map[netip.Addr]none{silent: {}, containerip.ToIPv6(silent): {}, other: {}, containerip.ToIPv6(other): {}}
	must(t, k.Do(func() error {
		return networktest.Nft(t.Context(), "table inet test { chain output { type filter hook output priority filter; ct state new accept; }; }")
	}))
	for _, a := range []netip.Addr{silent, other} {
		must(t, errors.Join(k.Activate("lo", singleIP(a)), k.ActivateIPv6("lo", singleIP(containerip.ToIPv6(a)))))
	}
	networktest.Eventually(t, func() error { // the kernel uses a new IPv6 address a moment later
		for a := range all {
			must(t, k.Do(func() error { return sendUDP(a) }))
		}
		if got := connectionsOf(t, k); !maps.Equal(got, all) {
			return fmt.Errorf("connections to %v; want all", got)
		}
		return nil
	})
	must(t, kernelOf(k).deleteUnanswered(map[netip.Addr]none{silent: {}}))
	if got, want := connectionsOf(t, k), (map[netip.Addr]none{other: {}, containerip.ToIPv6(other): {}}); !maps.Equal(got, want) {
		t.Errorf("connections to %v; want %v", got, want)
	}
}

func sendUDP(to netip.Addr) error {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 53)))
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.Write([]byte("?"))
	return err
}

// connectionsOf returns the addresses to which the kernel tracks connections.
func connectionsOf(t *testing.T, k *netns.Namespace) map[netip.Addr]none {
	t.Helper()
	all := map[netip.Addr]none{}
	for _, family := range []netlink.InetFamily{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		flows, err := k.ConntrackTableList(netlink.ConntrackTable, family)
		must(t, err)
		for _, f := range flows {
			all[addrOf(f.Forward.DstIP)] = none{}
		}
	}
	return all
}
