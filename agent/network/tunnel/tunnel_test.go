package tunnel

import (
	"fmt"
	"maps"
	"net/netip"
	"strings"
	"testing"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/internal/sealed"
)

// TestChangesOfTheTunnelEndInTheNewFile checks that the commands contain each difference, and no
// section that stays.
func TestChangesOfTheTunnelEndInTheNewFile(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		old, next := networktest.DrawWireGuard(t).Text(networktest.Key(1)), networktest.DrawWireGuard(t).Text(networktest.Key(1))
		have, want := sectionsOf(old), sectionsOf(next)
		for key, section := range sectionsOf(sealed.NewSecret([]byte(configChanges(old, next)))) {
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

func TestANewPrivateKeyStartsHandshakesOfTheProcess(t *testing.T) {
	used := networktest.PublicKey(2)
	w := overlay.WireGuard{Node: 1, Port: 51820, Peers: map[wgtypes.Key]overlay.Peer{
		used: {Node: 2, Endpoint: netip.MustParseAddrPort("10.99.0.12:51820")}, networktest.PublicKey(102): {Node: 2}}}
	commands := handshakeCommands(sectionsOf(w.Text(networktest.Key(1))))
	if want := fmt.Sprintf("public_key=%x\n", used[:]); !strings.HasPrefix(commands, want) || strings.Count(commands, "public_key") != 1 {
		t.Errorf("commands %q; want only those for the used key", commands)
	}
}

func TestTheProcessDeletesAndAddsTheKeyOfASilentHost(t *testing.T) {
	silent, other := networktest.PublicKey(2), networktest.PublicKey(3)
	w := overlay.WireGuard{Node: 1, Port: 51820, Peers: map[wgtypes.Key]overlay.Peer{
		silent: {Node: 2, Endpoint: netip.MustParseAddrPort("10.99.0.12:51820")}, other: {Node: 3, Endpoint: netip.MustParseAddrPort("10.99.0.13:51820")}}}
	sections := sectionsOf(w.Text(networktest.Key(1)))
	commands := silentChanges(sections, []wgtypes.Key{silent, networktest.PublicKey(9)})
	first, second, _ := strings.Cut(commands, "remove=true\n")
	if second != sections[first] || !strings.Contains(second, "10.99.0.12") {
		t.Errorf("commands %q; want that only the silent key is deleted and added", commands)
	}
}

func TestANewPrivateKeyLeavesTheSocketOpen(t *testing.T) {
	w := overlay.WireGuard{Node: 1, Port: 51820, Peers: map[wgtypes.Key]overlay.Peer{networktest.PublicKey(2): {Node: 2, Endpoint: netip.MustParseAddrPort("10.99.0.12:51820")}}}
	next := networktest.Key(101)
	if got, want := configChanges(w.Text(networktest.Key(1)), w.Text(next)), fmt.Sprintf("private_key=%x\n", next.Reveal()); got != want {
		t.Errorf("commands %q; want %q", got, want)
	}
}
