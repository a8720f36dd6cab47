package router

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/agent/network/tunnel"
)

// wireguardChanges returns how the kernel's link differs from w, and whether it does. set contains the peers
// that this process has set. The endpoint of such a peer changes only with the plan, because
// WireGuard learns by itself from which address a host sends.
func wireguardChanges(w overlay.WireGuard, private wgtypes.Key, have *wgtypes.Device, set map[wgtypes.Key]overlay.Peer) (c wgtypes.Config, differs bool) {
	if have.PrivateKey != private {
		c.PrivateKey = &private
	}
	if port := int(w.Port); have.ListenPort != port {
		c.ListenPort = &port
	}
	correct := map[wgtypes.Key]bool{}
	for _, p := range have.Peers {
		want, has := w.Peers[p.PublicKey]
		if !has {
			c.Peers = append(c.Peers, wgtypes.PeerConfig{PublicKey: p.PublicKey, Remove: true})
			continue
		}
		correct[p.PublicKey] = set[p.PublicKey] == want && slices.EqualFunc(p.AllowedIPs, want.Allowed(), func(a net.IPNet, b netip.Prefix) bool { return prefixOf(&a) == b })
	}
	for key, p := range w.Peers {
		if !correct[key] {
			c.Peers = append(c.Peers, peerConfig(p, key))
		}
	}
	if c.PrivateKey != nil {
		c.Peers = append(c.Peers, startHandshakes(w, have)...)
	}
	return c, c.PrivateKey != nil || c.ListenPort != nil || len(c.Peers) > 0
}

// startHandshakes returns the changes that start a handshake with each host of the link. Without them, a
// host with a new private key would get no packets until it sends one.
func startHandshakes(w overlay.WireGuard, have *wgtypes.Device) (all []wgtypes.PeerConfig) {
	off, on := time.Duration(0), overlay.Keepalive
	for _, p := range have.Peers {
		if w.Peers[p.PublicKey].IsUsed() {
			all = append(all, wgtypes.PeerConfig{PublicKey: p.PublicKey, UpdateOnly: true, PersistentKeepaliveInterval: &off},
				wgtypes.PeerConfig{PublicKey: p.PublicKey, UpdateOnly: true, PersistentKeepaliveInterval: &on})
		}
	}
	return all
}

// peerConfig returns the configuration of a peer for the kernel.
func peerConfig(p overlay.Peer, key wgtypes.Key) wgtypes.PeerConfig {
	interval := p.Keepalive()
	c := wgtypes.PeerConfig{PublicKey: key, PersistentKeepaliveInterval: &interval, ReplaceAllowedIPs: true}
	if p.IsUsed() {
		c.Endpoint = net.UDPAddrFromAddrPort(p.Endpoint)
	}
	for _, a := range p.Allowed() {
		c.AllowedIPs = append(c.AllowedIPs, *netns.IPNet(a))
	}
	return c
}

// removeSilent removes the silent keys from have, and returns the changes that delete them in the kernel.
func removeSilent(have *wgtypes.Device, silent []wgtypes.Key) (changes []wgtypes.PeerConfig) {
	for _, key := range silent {
		have.Peers = slices.DeleteFunc(have.Peers, func(p wgtypes.Peer) bool { return p.PublicKey == key })
		changes = append(changes, wgtypes.PeerConfig{PublicKey: key, Remove: true})
	}
	return changes
}

// follow returns the link as handshakes show it, see [overlay.WireGuard.Follow], and records which keys the other
// hosts do not use yet.
func (r *Router) follow(w overlay.WireGuard, handshakes map[wgtypes.Key]time.Time) overlay.WireGuard {
	r.nextKeys = map[wgtypes.Key]none{}
	for key, p := range w.Peers {
		if !p.IsUsed() && handshakes[key].IsZero() {
			r.nextKeys[key] = none{}
		}
	}
	return w.Follow(handshakes)
}

// ExpectsNewKeys reports whether another host has announced a key that it does not use yet.
func (r *Router) ExpectsNewKeys() bool { return len(r.nextKeys) > 0 }

// PeerHasNewKey reports whether another host has changed its key since the last change of the link.
// The managers send that too, but this host can be out of contact with them.
func (r *Router) PeerHasNewKey() bool {
	if !r.ExpectsNewKeys() {
		return false
	}
	router, err := openKernel(r.Namespace())
	if err != nil {
		return false
	}
	defer router.close()
	handshakes, err := r.cfg.handshakes(router)
	for key := range r.nextKeys {
		if err == nil && !handshakes[key].IsZero() {
			return true
		}
	}
	return false
}

// errNoStatus means that the tunnel process does not answer.
var errNoStatus = errors.New("the tunnel process does not answer")

// handshakes returns the time of the last handshake with each key in WireGuard, and the zero time if there
// was none. It returns nil if there is no link.
func (c Config) handshakes(router *kernel) (all map[wgtypes.Key]time.Time, err error) {
	link, err := router.FindLink(overlay.WireGuardLink)
	if err != nil || link == nil {
		return nil, err
	}
	if link.Type() == "wireguard" {
		err = router.Do(func() (err error) { all, _, err = kernelHandshakes(); return err })
		return all, err
	}
	if all, _, err = tunnel.ReadStatus(filepath.Join(c.files(), tunnelFile)); err != nil {
		return nil, fmt.Errorf("%w: %w", errNoStatus, err)
	}
	return all, nil
}

// latestHandshakes returns the last handshake with each host by its current key, also if the host has
// changed to its next key.
func latestHandshakes(s *state.State, all map[wgtypes.Key]time.Time) map[wgtypes.Key]time.Time {
	for n, next := range s.NextKeys {
		if key := s.Keys[n]; all[next].After(all[key]) {
			all[key] = all[next]
		}
		delete(all, next)
	}
	return all
}
