package network

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

func TestASilentHostIsAddedAgainOnceInThreeMinutes(t *testing.T) {
	start := time.Now()
	wall := time.Unix(5000, 0) // the clock of the host can be wrong
	for _, test := range []struct {
		name      string
		handshake func(minute int) time.Time
		want      []int // minutes
	}{
		{"a host that answers", func(minute int) time.Time { return wall.Add(time.Duration(minute) * time.Minute) }, nil},
		{"a host that stopped answering", func(minute int) time.Time { return wall.Add(time.Duration(min(minute, 2)) * time.Minute) }, []int{5, 8}},
		{"a host that has never answered", func(int) time.Time { return time.Time{} }, nil},
	} {
		var s silences
		var got []int
		for minute := range 10 {
			silent := s.update(map[wgtypes.Key]time.Time{publicKeyOf(2): test.handshake(minute)}, start.Add(time.Duration(minute)*time.Minute))
			if len(silent) > 0 {
				got = append(got, minute)
			}
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: silent in the minutes %v; want %v", test.name, got, test.want)
		}
	}
}

func TestTheKeyOfASilentHostIsDeletedAndAdded(t *testing.T) {
	silent, other := publicKeyOf(2), publicKeyOf(3)
	w := wireguard{node: 1, port: 51820, peers: map[wgtypes.Key]wireguardPeer{
		silent: {2, netip.MustParseAddrPort("10.99.0.12:51820")}, other: {3, netip.MustParseAddrPort("10.99.0.13:51820")}}}
	private := wgtypes.Key(testKey(1).Reveal())
	have := &wgtypes.Device{}
	c, _ := w.changes(private, have, nil)
	configure(have, c)

	removed := removeSilent(have, []wgtypes.Key{silent})
	c, differs := w.changes(private, have, w.peers)
	if all := append(removed, c.Peers...); !differs || len(all) != 2 || all[0].PublicKey != silent || !all[0].Remove || all[1].PublicKey != silent || all[1].Remove {
		t.Errorf("changes of the kernel: %+v; want that only the silent key is deleted and added", all)
	}
}

func TestTheProcessDeletesAndAddsTheKeyOfASilentHost(t *testing.T) {
	silent, other := publicKeyOf(2), publicKeyOf(3)
	w := wireguard{node: 1, port: 51820, peers: map[wgtypes.Key]wireguardPeer{
		silent: {2, netip.MustParseAddrPort("10.99.0.12:51820")}, other: {3, netip.MustParseAddrPort("10.99.0.13:51820")}}}
	sections := tunnelSections(w.text(testKey(1)))
	commands := silentChanges(sections, []wgtypes.Key{silent, publicKeyOf(9)})
	first, second, _ := strings.Cut(commands, "remove=true\n")
	if second != sections[first] || !strings.Contains(second, "10.99.0.12") {
		t.Errorf("commands %q; want that only the silent key is deleted and added", commands)
	}
}
