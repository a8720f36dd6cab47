package tunnel

import (
	"bytes"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.zx2c4.com/wireguard/conn"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
)

func TestABatchReachesAHostWhoseRouteHasASmallerMTU(t *testing.T) {
	const count, size = 3, 1400
	lan := networktest.NewLAN(t)
	host := lan.Connect(11)
	eth0, err := host.LinkByName("eth0")
	must(t, err)
	for _, address := range []string{networktest.Outside, "fd99::200"} {
		t.Run(address, func(t *testing.T) {
			bind := newBind()
			must(t, host.Do(func() (err error) {
				_, _, err = bind.Open(0)
				return err
			}))
			defer bind.Close()
			to := netip.AddrPortFrom(netip.MustParseAddr(address), 51820)
			must(t, host.RouteAdd(&netlink.Route{Dst: netns.IPNet(netip.PrefixFrom(to.Addr(), to.Addr().BitLen())), LinkIndex: eth0.Attrs().Index, MTU: 1370}))
			var other net.PacketConn
			must(t, lan.Outside.Do(func() (err error) {
				other, err = net.ListenPacket("udp", to.String())
				return err
			}))
			defer other.Close()
			var packets [][]byte
			missing := map[string]bool{}
			for i := range count { // as in WireGuard, each has room for the others
				packets = append(packets, append(make([]byte, 0, count*size), bytes.Repeat([]byte{byte(i)}, size)...))
				missing[string(packets[i])] = true
			}
			must(t, bind.Send(packets, &conn.StdNetEndpoint{AddrPort: to}))
			must(t, other.SetDeadline(time.Now().Add(networktest.Timeout)))
			for got := make([]byte, count*size); len(missing) > 0; {
				length, _, err := other.ReadFrom(got)
				if err != nil {
					t.Fatalf("%d of %d packets are missing: %v", len(missing), count, err)
				}
				delete(missing, string(got[:length]))
			}
		})
	}
}

func TestPacketsReachTheirAddressesWhenTheFamiliesAlternate(t *testing.T) {
	lan := networktest.NewLAN(t)
	host, bind := lan.Connect(11), newBind()
	var other net.PacketConn
	must(t, lan.Outside.Do(func() (err error) {
		other, err = net.ListenPacket("udp", ":51820")
		return err
	}))
	defer other.Close()
	must(t, other.SetDeadline(time.Now().Add(networktest.Timeout)))
	for range 2 { // WireGuard opens the bind again for a new port
		must(t, host.Do(func() (err error) {
			_, _, err = bind.Open(0)
			return err
		}))
		for _, address := range slices.Repeat([]string{networktest.Outside, "fd99::200"}, 10) {
			must(t, bind.Send([][]byte{{0}}, &conn.StdNetEndpoint{AddrPort: netip.AddrPortFrom(netip.MustParseAddr(address), 51820)}))
			if _, _, err := other.ReadFrom([]byte{0}); err != nil {
				t.Fatalf("packet to %s: %v, want its arrival", address, err)
			}
		}
		must(t, bind.Close())
	}
}
