package plan

import (
	"maps"
	"net/netip"
	"slices"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/state"
)

// addWireGuard connects the routers of the other nodes through a link that encrypts. A node without
// a key stays unreachable.
func (o *Objects) addWireGuard(s *state.State, u Underlay) {
	o.WireGuard = overlay.WireGuard{Node: s.Self, Port: s.Port, MTU: u.MTU, Peers: map[wgtypes.Key]overlay.Peer{}}
	reachable := *s
	reachable.Peers = map[overlay.Number]netip.Addr{}
	for _, n := range slices.Sorted(maps.Keys(s.Peers)) {
		key, has := s.Keys[n]
		// Copies of one host have the same key, and WireGuard allows only one of them.
		if _, used := o.WireGuard.Peers[key]; !has || used {
			continue
		}
		o.WireGuard.Peers[key] = overlay.Peer{Node: n, Endpoint: netip.AddrPortFrom(s.Peers[n], s.Port)}
		reachable.Peers[n] = n.TunnelAddress()
	}
	for _, n := range slices.Sorted(maps.Keys(reachable.Peers)) {
		key, has := s.NextKeys[n]
		if _, used := o.WireGuard.Peers[key]; has && !used {
			o.WireGuard.Peers[key] = overlay.Peer{Node: n}
		}
	}
	o.VXLAN = VXLAN{s.Self, s.Self.TunnelAddress(), overlay.VXLANPort, u.MTU - overlay.VXLANHeaders}
	o.addPeers(&reachable)
	o.addSenders(&reachable)
}
