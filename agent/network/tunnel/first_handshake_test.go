package tunnel

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.zx2c4.com/wireguard/conn"
	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/tun/tuntest"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/overlay"
)

// A testBind exchanges packets with another one through a wire with a delay.
type testBind struct {
	received chan []byte
	closed   chan struct{}
	other    *testBind
	lost     func(packet []byte) bool
}

const wireDelay = time.Millisecond

func newTestBinds() (a, b *testBind) {
	none := func([]byte) bool { return false }
	a, b = &testBind{received: make(chan []byte, 1000), lost: none}, &testBind{received: make(chan []byte, 1000), lost: none}
	a.other, b.other = b, a
	return a, b
}

func (b *testBind) Open(port uint16) ([]conn.ReceiveFunc, uint16, error) {
	closed := make(chan struct{})
	b.closed = closed
	return []conn.ReceiveFunc{func(packets [][]byte, sizes []int, from []conn.Endpoint) (int, error) {
		select {
		case <-closed:
			return 0, net.ErrClosed
		case p := <-b.received:
			sizes[0], from[0] = copy(packets[0], p), &conn.StdNetEndpoint{AddrPort: netip.MustParseAddrPort("10.99.0.1:51820")}
			return 1, nil
		}
	}}, port, nil
}

func (b *testBind) Send(packets [][]byte, _ conn.Endpoint) error {
	for _, p := range packets {
		if p := slices.Clone(p); !b.lost(p) {
			time.AfterFunc(wireDelay, func() { b.other.received <- p })
		}
	}
	return nil
}

func (b *testBind) Close() error {
	if b.closed != nil {
		close(b.closed)
		b.closed = nil
	}
	return nil
}

func (b *testBind) ParseEndpoint(s string) (conn.Endpoint, error) {
	a, err := netip.ParseAddrPort(s)
	return &conn.StdNetEndpoint{AddrPort: a}, err
}

func (*testBind) SetMark(uint32) error { return nil }

func (*testBind) BatchSize() int { return 1 }

// startTunnel starts the tunnel process of node 1 or 2, with the other one as its only peer.
func startTunnel(t *testing.T, bind *testBind, node overlay.Number) (link *tuntest.ChannelTUN, stop func()) {
	t.Helper()
	peer := 3 - node
	w := overlay.WireGuard{Node: node, Port: overlay.WireGuardPort, Peers: map[wgtypes.Key]overlay.Peer{
		networktest.PublicKey(int(peer)): {Node: peer, Endpoint: netip.AddrPortFrom(netip.MustParseAddr("10.99.0.1"), overlay.WireGuardPort)}}}
	file := filepath.Join(t.TempDir(), "tunnel")
	must(t, os.WriteFile(file, w.Text(networktest.Key(int(node))).Reveal(), 0o600))
	link = tuntest.NewChannelTUN()
	d := &tunnelDevice{file: file, first: map[wgtypes.Key]int{}, hasRoute: func(string) bool { return true }, Device: device.NewDevice(link.TUN(), bind, device.NewLogger(device.LogLevelSilent, ""))}
	must(t, errors.Join(d.load(), d.Up()))
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { must(t, d.run(ctx, slog.New(slog.DiscardHandler), nil)) })
	return link, func() { cancel(); running.Wait(); d.Close() }
}

// TestALostFirstHandshakeIsRepeatedSoon loses the first request of both hosts. WireGuard alone would repeat them
// after 5 s.
func TestALostFirstHandshakeIsRepeatedSoon(t *testing.T) {
	a, b := newTestBinds()
	for _, bind := range []*testBind{a, b} {
		var first sync.Once
		bind.lost = func([]byte) (lost bool) { first.Do(func() { lost = true }); return lost }
	}
	began := time.Now()
	one, stopOne := startTunnel(t, a, 1)
	defer stopOne()
	two, stopTwo := startTunnel(t, b, 2)
	defer stopTwo()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			one.Outbound <- tuntest.Ping(overlay.Number(2).TunnelAddress(), overlay.Number(1).TunnelAddress())
		case <-two.Inbound:
			if took := time.Since(began); took >= device.RekeyTimeout {
				t.Errorf("the first packet arrived after %v; want less than %v", took, device.RekeyTimeout)
			}
			return
		}
	}
}

// TestAHostWithoutARouteIsNotForgotten: this host knows the address of the other one only from its packets.
func TestAHostWithoutARouteIsNotForgotten(t *testing.T) {
	t.Parallel()
	for _, routed := range []bool{true, false} {
		w := overlay.WireGuard{Node: 1, Port: overlay.WireGuardPort, Peers: map[wgtypes.Key]overlay.Peer{
			networktest.PublicKey(2): {Node: 2, Endpoint: netip.AddrPortFrom(netip.MustParseAddr("10.99.0.1"), overlay.WireGuardPort)}}}
		file := filepath.Join(t.TempDir(), "tunnel")
		must(t, os.WriteFile(file, w.Text(networktest.Key(1)).Reveal(), 0o600))
		bind, _ := newTestBinds()
		asked := ""
		d := &tunnelDevice{file: file, first: map[wgtypes.Key]int{}, hasRoute: func(endpoint string) bool { asked = endpoint; return routed },
			Device: device.NewDevice(tuntest.NewChannelTUN().TUN(), bind, device.NewLogger(device.LogLevelSilent, ""))}
		t.Cleanup(d.Close)
		must(t, d.load())
		before := d.LookupPeer(device.NoisePublicKey(networktest.PublicKey(2)))
		must(t, d.repeatFirst())
		after := d.LookupPeer(device.NoisePublicKey(networktest.PublicKey(2)))
		if kept := before == after; before == nil || after == nil || kept == routed || asked != "10.99.0.1:51820" {
			t.Errorf("with a route to %q: %v, the key was kept: %v; want only one without a route", asked, routed, kept)
		}
	}
}

// TestTheFirstHandshakeWithANextKeyIsRepeated: both hosts begin one when the key changes, and refuse both if they cross.
func TestTheFirstHandshakeWithANextKeyIsRepeated(t *testing.T) {
	t.Parallel()
	key, bind := networktest.PublicKey(102), &testBind{lost: func([]byte) bool { return true }}
	d := &tunnelDevice{first: map[wgtypes.Key]int{}, hasRoute: func(string) bool { return true },
		Device: device.NewDevice(tuntest.NewChannelTUN().TUN(), bind, device.NewLogger(device.LogLevelSilent, ""))}
	t.Cleanup(d.Close)
	for _, peer := range []overlay.Peer{{Node: 2}, {Node: 2, Endpoint: netip.AddrPortFrom(netip.MustParseAddr("10.99.0.1"), overlay.WireGuardPort)}} {
		w := overlay.WireGuard{Node: 1, Port: overlay.WireGuardPort, Peers: map[wgtypes.Key]overlay.Peer{key: peer}}
		must(t, d.configure(w.Text(networktest.Key(1))))
		before := d.LookupPeer(device.NoisePublicKey(key))
		must(t, d.repeatFirst())
		if repeated := d.LookupPeer(device.NoisePublicKey(key)) != before; repeated != peer.IsUsed() {
			t.Errorf("key in use: %v, handshake repeated: %v; want that only for a key in use", peer.IsUsed(), repeated)
		}
	}
}
