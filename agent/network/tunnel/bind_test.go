package tunnel

import (
	"bytes"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.zx2c4.com/wireguard/conn"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
)

// A boundHost has the socket of a tunnel, which has received a packet from the socket of another machine.
type boundHost struct {
	*netns.Namespace
	eth0     netlink.Link
	bind     conn.Bind
	other    net.PacketConn
	endpoint conn.Endpoint // of other
}

// newBoundHost returns a host that has received the packet at the given address.
func newBoundHost(t *testing.T, address netip.Prefix) boundHost {
	t.Helper()
	lan := networktest.NewLAN(t)
	h := boundHost{Namespace: lan.Connect(11), bind: retryingBind{conn.NewDefaultBind()}}
	var err error
	h.eth0, err = h.LinkByName("eth0")
	must(t, err)
	if address.Addr().Is4() {
		must(t, h.AddrReplace(h.eth0, &netlink.Addr{IPNet: netns.IPNet(address)}))
	}
	var receivers []conn.ReceiveFunc // for IPv4 and IPv6
	var port uint16
	must(t, h.Do(func() (err error) {
		receivers, port, err = h.bind.Open(0)
		return err
	}))
	t.Cleanup(func() { h.bind.Close() })
	must(t, lan.Outside.Do(func() (err error) {
		h.other, err = net.ListenPacket("udp", ":0")
		return err
	}))
	t.Cleanup(func() { h.other.Close() })
	_, err = h.other.WriteTo([]byte("hello"), net.UDPAddrFromAddrPort(netip.AddrPortFrom(address.Addr(), port)))
	must(t, err)
	if address.Addr().Is6() {
		receivers = receivers[1:]
	}
	giveUp := time.AfterFunc(networktest.Timeout, func() { h.bind.Close() })
	defer giveUp.Stop()
	endpoints := make([]conn.Endpoint, h.bind.BatchSize())
	_, err = receivers[0](batch(len(endpoints), 100), make([]int, len(endpoints)), endpoints)
	must(t, err)
	h.endpoint = endpoints[0]
	return h
}

// batch returns packets that consist of their number. As those of WireGuard, each has room for the others.
func batch(n, size int) (packets [][]byte) {
	for i := range n {
		packets = append(packets, append(make([]byte, 0, n*size), bytes.Repeat([]byte{byte(i)}, size)...))
	}
	return packets
}

// expectDelivery sends a batch of full packets to the other machine.
func (h boundHost) expectDelivery(t *testing.T) {
	t.Helper()
	const n, size = 3, 1450
	must(t, h.bind.Send(batch(n, size), h.endpoint))
	must(t, h.other.SetDeadline(time.Now().Add(networktest.Timeout)))
	missing := map[string]bool{}
	for _, packet := range batch(n, size) {
		missing[string(packet)] = true
	}
	for got := make([]byte, n*size); len(missing) > 0; {
		length, _, err := h.other.ReadFrom(got)
		if err != nil {
			t.Fatalf("%d of %d packets are missing: %v", len(missing), n, err)
		}
		delete(missing, string(got[:length]))
	}
}

func TestABatchReachesAHostWhoseRouteHasASmallerMTU(t *testing.T) {
	for _, address := range []string{"10.99.0.11/24", "fd99::11/64"} {
		t.Run(address, func(t *testing.T) {
			h := newBoundHost(t, netip.MustParsePrefix(address))
			to := h.endpoint.DstIP()
			must(t, h.RouteAdd(&netlink.Route{Dst: netns.IPNet(netip.PrefixFrom(to, to.BitLen())), LinkIndex: h.eth0.Attrs().Index, MTU: 1370}))
			h.expectDelivery(t)
		})
	}
}

func TestPacketsLeaveAHostThatHasLostTheirSourceAddress(t *testing.T) {
	second := netip.MustParsePrefix("10.99.0.111/24")
	h := newBoundHost(t, second)
	must(t, h.AddrDel(h.eth0, &netlink.Addr{IPNet: netns.IPNet(second)}))
	h.expectDelivery(t)
}
