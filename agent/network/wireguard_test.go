package network

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const wireguardOn = modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_WIREGUARD

func TestPlanSendsPacketsToOtherHostsOnlyThroughWireGuard(t *testing.T) {
	s, api := example()
	delete(s.keys, 3)
	for _, s.encryption = range []modelv1.DataPathEncryption{0, wireguardOn} {
		o := plan(parse(t, s.stateOf(2)), map[id.ID]bool{taskID(api[1]): true}, testUnderlay)
		if want := (vxlan{2, netip.MustParseAddr("198.19.0.2"), 4789, 1370}); o.vxlan != want {
			t.Errorf("VXLAN: %+v; want %+v", o.vxlan, want)
		}
		want := wireguard{2, 51820, 1420, map[wgtypes.Key]wireguardPeer{publicKeyOf(1): {1, netip.MustParseAddrPort("10.99.0.11:51820")}}}
		if !reflect.DeepEqual(o.wireguard, want) {
			t.Errorf("WireGuard: %+v; want %+v", o.wireguard, want)
		}
		if want := map[hardwareAddr]netip.Addr{number(1).hardwareAddr(): netip.MustParseAddr("198.19.0.1")}; !maps.Equal(o.tunnels, want) {
			t.Errorf("tunnels: %v; want %v", o.tunnels, want)
		}
		if _, has := o.routes[hostRoute(netip.MustParseAddr("10.0.1.13"))]; has {
			t.Error("planned a route to a node without a key")
		}
		if len(o.host.elements) > 0 || !strings.HasPrefix(o.host.rules, "define data_port = 4789\n") {
			t.Errorf("rules of the host: %v %.40q; want that it drops all VXLAN packets", o.host.elements, o.host.rules)
		}
		if mtu := o.containers[taskID(api[1])].mtu; mtu != 1370 {
			t.Errorf("MTU of the container: %d; want 1370", mtu)
		}
	}
}

func TestPlanHasOnePeerForCopiesOfAHost(t *testing.T) {
	s, _ := example()
	s.encryption, s.keys[3] = wireguardOn, s.keys[1]
	o := plan(parse(t, s.stateOf(2)), nil, testUnderlay)
	if len(o.wireguard.peers) != 1 || o.wireguard.peers[publicKeyOf(1)].node != 1 || len(o.tunnels) != 1 {
		t.Errorf("peers %v, tunnels %v; want only node 1", o.wireguard.peers, o.tunnels)
	}
}

// drawWireGuard returns a random link. Few values make changes of the same peer likely.
func drawWireGuard(t *rapid.T) wireguard {
	w := wireguard{node: 1, port: rapid.SampledFrom([]uint16{51820, 51821}).Draw(t, "port"), peers: map[wgtypes.Key]wireguardPeer{}}
	for n := range 4 {
		if rapid.Bool().Draw(t, "is a peer") {
			host := netip.AddrFrom4([4]byte{10, 99, 0, rapid.ByteRange(1, 3).Draw(t, "host")})
			// Each node has keys of its own, and can change from any of them to any other.
			used := rapid.IntRange(0, 2).Draw(t, "key")
			w.peers[publicKeyOf(10*n+used)] = wireguardPeer{number(n + 2), netip.AddrPortFrom(host, w.port)}
			if next := rapid.IntRange(0, 2).Draw(t, "next key"); next != used {
				w.peers[publicKeyOf(10*n+next)] = wireguardPeer{node: number(n + 2)}
			}
		}
	}
	return w
}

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
	private := wgtypes.Key(testKey(1).Reveal())
	rapid.Check(t, func(t *rapid.T) {
		have, set := &wgtypes.Device{}, map[wgtypes.Key]wireguardPeer(nil)
		for range rapid.IntRange(1, 5).Draw(t, "changes") {
			w := drawWireGuard(t)
			c, _ := w.changes(private, have, set)
			for _, p := range c.Peers {
				if old, had := set[p.PublicKey]; had && old == w.peers[p.PublicKey] && !p.Remove {
					t.Fatalf("set peer %v again without a change", old)
				}
			}
			configure(have, c)
			if set = w.peers; rapid.Bool().Draw(t, "the daemon starts again") {
				set = nil
			}
			got := wireguard{node: 1, port: uint16(have.ListenPort), peers: map[wgtypes.Key]wireguardPeer{}}
			for _, p := range have.Peers {
				want := w.peers[p.PublicKey]
				if used := len(p.AllowedIPs) == 1; used != want.isUsed() || used != (p.PersistentKeepaliveInterval > 0) {
					t.Fatalf("peer %+v; want that it is used: %v", p, want.isUsed())
				}
				got.peers[p.PublicKey] = wireguardPeer{node: want.node}
				if want.isUsed() {
					a := addrOf(p.AllowedIPs[0].IP).As4()
					got.peers[p.PublicKey] = wireguardPeer{number(a[2])<<8 | number(a[3]), p.Endpoint.AddrPort()}
				}
			}
			if !reflect.DeepEqual(got, w) || have.PrivateKey != private {
				t.Fatalf("the link is %+v; want %+v", got, w)
			}
		}
	})
}

func TestAnAddressThatWireGuardHasLearnedStays(t *testing.T) {
	private, key := wgtypes.Key(testKey(1).Reveal()), publicKeyOf(2)
	w := wireguard{node: 1, port: 51820, peers: map[wgtypes.Key]wireguardPeer{key: {2, netip.MustParseAddrPort("10.99.0.12:51820")}}}
	have := &wgtypes.Device{}
	c, _ := w.changes(private, have, nil)
	configure(have, c)
	have.Peers[0].Endpoint = &net.UDPAddr{IP: net.IPv4(10, 99, 0, 200), Port: 4000}
	if c, differs := w.changes(private, have, w.peers); differs {
		t.Errorf("changes: %+v; want none", c)
	}
	have.Peers[0].AllowedIPs = nil // by another program
	if _, differs := w.changes(private, have, w.peers); !differs {
		t.Error("no changes for a peer without an address")
	}
}

// TestChangesOfTheTunnelEndInTheNewFile checks that the commands contain each difference, and no
// section that stays.
func TestChangesOfTheTunnelEndInTheNewFile(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		old, next := drawWireGuard(t).text(testKey(1)), drawWireGuard(t).text(testKey(1))
		have, want := tunnelSections(old), tunnelSections(next)
		for key, section := range tunnelSections(sealed.NewSecret([]byte(tunnelChanges(old, next)))) {
			if key != "" && section == key+"remove=true\n" {
				delete(have, key)
				continue
			}
			if section != "" && section == have[key] {
				t.Fatalf("section %q is set again", section)
			}
			have[key] = section
		}
		if !maps.Equal(have, want) {
			t.Fatalf("after the changes: %q; want %q", have, want)
		}
	})
}

func TestANewPrivateKeyLeavesTheSocketOpen(t *testing.T) {
	w := wireguard{node: 1, port: 51820, peers: map[wgtypes.Key]wireguardPeer{publicKeyOf(2): {2, netip.MustParseAddrPort("10.99.0.12:51820")}}}
	if got, want := tunnelChanges(w.text(testKey(1)), w.text(testKey(101))), fmt.Sprintf("private_key=%x\n", testKey(101).Reveal()); got != want {
		t.Errorf("commands %q; want %q", got, want)
	}
}

func TestTextOfATunnelIsWireGuards(t *testing.T) {
	w := wireguard{node: 1, port: 51820, peers: map[wgtypes.Key]wireguardPeer{publicKeyOf(2): {2, netip.MustParseAddrPort("10.99.0.12:51820")}}}
	peer := publicKeyOf(2)
	want := fmt.Sprintf("private_key=%x\nlisten_port=51820\npublic_key=%x\nendpoint=10.99.0.12:51820\npersistent_keepalive_interval=25\nreplace_allowed_ips=true\nallowed_ip=198.19.0.2/32\n",
		testKey(1).Reveal(), peer[:])
	if got := string(w.text(testKey(1)).Reveal()); got != want {
		t.Errorf("text %q; want %q", got, want)
	}
}

func TestEachNewKeyIsDifferent(t *testing.T) {
	a, err1 := NewKey()
	b, err2 := NewKey()
	if err1 != nil || err2 != nil || a.Equal(b) || len(PublicKey(a)) != wgtypes.KeyLen {
		t.Errorf("keys %v, %v with errors %v, %v; want two keys of %d bytes", PublicKey(a), PublicKey(b), err1, err2, wgtypes.KeyLen)
	}
	if PublicKey(sealed.Secret{}) != nil {
		t.Error("the zero key has a public key")
	}
}
