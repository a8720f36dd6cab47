package router

import (
	"net"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/overlay"
)

// configure is a model of the kernel.
func configure(have *wgtypes.Device, c wgtypes.Config) {
	if c.PrivateKey != nil {
		have.PrivateKey = *c.PrivateKey
	}
	if c.ListenPort != nil {
		have.ListenPort = *c.ListenPort
	}
	for _, p := range c.Peers {
		if p.UpdateOnly {
			continue // starts a handshake
		}
		have.Peers = slices.DeleteFunc(have.Peers, func(old wgtypes.Peer) bool { return old.PublicKey == p.PublicKey })
		if p.Remove {
			continue
		}
		for i := range have.Peers { // an address belongs to one peer
			have.Peers[i].AllowedIPs = slices.DeleteFunc(slices.Clone(have.Peers[i].AllowedIPs), func(a net.IPNet) bool { return len(p.AllowedIPs) > 0 && a.String() == p.AllowedIPs[0].String() })
		}
		have.Peers = append(have.Peers, wgtypes.Peer{PublicKey: p.PublicKey, Endpoint: p.Endpoint, AllowedIPs: p.AllowedIPs, PersistentKeepaliveInterval: *p.PersistentKeepaliveInterval})
	}
}

func TestChangesOfTheKernelEndInThePlannedLink(t *testing.T) {
	private := wgtypes.Key(networktest.Key(1).Reveal())
	rapid.Check(t, func(t *rapid.T) {
		have, set := &wgtypes.Device{}, map[wgtypes.Key]overlay.Peer(nil)
		for range rapid.IntRange(1, 5).Draw(t, "changes") {
			w := networktest.DrawWireGuard(t)
			c, _ := wireguardChanges(w, private, have, set)
			for _, p := range c.Peers {
				if old, had := set[p.PublicKey]; had && old == w.Peers[p.PublicKey] && !p.Remove {
					t.Fatalf("set peer %v again without a change", old)
				}
			}
			configure(have, c)
			if set = w.Peers; rapid.Bool().Draw(t, "the daemon starts again") {
				set = nil
			}
			got := overlay.WireGuard{Node: 1, Port: uint16(have.ListenPort), Peers: map[wgtypes.Key]overlay.Peer{}}
			for _, p := range have.Peers {
				want := w.Peers[p.PublicKey]
				if used := len(p.AllowedIPs) == 1; used != want.IsUsed() || used != (p.PersistentKeepaliveInterval > 0) {
					t.Fatalf("peer %+v; want that it is used: %v", p, want.IsUsed())
				}
				got.Peers[p.PublicKey] = overlay.Peer{Node: want.Node}
				if want.IsUsed() {
					a := addrOf(p.AllowedIPs[0].IP).As4()
					got.Peers[p.PublicKey] = overlay.Peer{Node: overlay.Number(a[2])<<8 | overlay.Number(a[3]), Endpoint: p.Endpoint.AddrPort()}
				}
			}
			if !reflect.DeepEqual(got, w) || have.PrivateKey != private {
				t.Fatalf("the link is %+v; want %+v", got, w)
			}
		}
	})
}

func TestAnAddressThatWireGuardHasLearnedStays(t *testing.T) {
	private, key := wgtypes.Key(networktest.Key(1).Reveal()), networktest.PublicKey(2)
	w := overlay.WireGuard{Node: 1, Port: 51820, Peers: map[wgtypes.Key]overlay.Peer{key: {Node: 2, Endpoint: netip.MustParseAddrPort("10.99.0.12:51820")}}}
	have := &wgtypes.Device{}
	c, _ := wireguardChanges(w, private, have, nil)
	configure(have, c)
	have.Peers[0].Endpoint = &net.UDPAddr{IP: net.IPv4(10, 99, 0, 200), Port: 4000}
	if c, differs := wireguardChanges(w, private, have, w.Peers); differs {
		t.Errorf("changes: %+v; want none", c)
	}
	have.Peers[0].AllowedIPs = nil // by another program
	if _, differs := wireguardChanges(w, private, have, w.Peers); !differs {
		t.Error("no changes for a peer without an address")
	}
}

func TestANewPrivateKeyStartsHandshakes(t *testing.T) {
	w := overlay.WireGuard{Node: 1, Port: 51820, Peers: map[wgtypes.Key]overlay.Peer{
		networktest.PublicKey(2): {Node: 2, Endpoint: netip.MustParseAddrPort("10.99.0.12:51820")}, networktest.PublicKey(102): {Node: 2}}}
	have := &wgtypes.Device{}
	c, _ := wireguardChanges(w, wgtypes.Key(networktest.Key(1).Reveal()), have, nil)
	configure(have, c)
	c, _ = wireguardChanges(w, wgtypes.Key(networktest.Key(101).Reveal()), have, w.Peers)
	var intervals []time.Duration
	for _, p := range c.Peers {
		if p.PublicKey != networktest.PublicKey(2) || !p.UpdateOnly {
			t.Errorf("changes %+v; want only the keepalive of the used key", p)
		}
		intervals = append(intervals, *p.PersistentKeepaliveInterval)
	}
	if want := []time.Duration{0, overlay.Keepalive}; !slices.Equal(intervals, want) { // WireGuard sends a packet when the interval was 0
		t.Errorf("intervals %v; want %v", intervals, want)
	}
}

func TestTheKeyOfASilentHostIsDeletedAndAdded(t *testing.T) {
	silent, other := networktest.PublicKey(2), networktest.PublicKey(3)
	w := overlay.WireGuard{Node: 1, Port: 51820, Peers: map[wgtypes.Key]overlay.Peer{
		silent: {Node: 2, Endpoint: netip.MustParseAddrPort("10.99.0.12:51820")}, other: {Node: 3, Endpoint: netip.MustParseAddrPort("10.99.0.13:51820")}}}
	private := wgtypes.Key(networktest.Key(1).Reveal())
	have := &wgtypes.Device{}
	c, _ := wireguardChanges(w, private, have, nil)
	configure(have, c)

	removed := removeSilent(have, []wgtypes.Key{silent})
	c, differs := wireguardChanges(w, private, have, w.Peers)
	if all := append(removed, c.Peers...); !differs || len(all) != 2 || all[0].PublicKey != silent || !all[0].Remove || all[1].PublicKey != silent || all[1].Remove {
		t.Errorf("changes of the kernel: %+v; want that only the silent key is deleted and added", all)
	}
}
