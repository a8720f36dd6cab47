package network

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/tunnel"
	"github.com/skep-project/skep/internal/sealed"
)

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

// offerKey sends the next key of the second host to both, and waits until the first one accepts it.
func (p *pair) offerKey(t *testing.T, next int) {
	t.Helper()
	p.NextKeys[2] = networktest.Key(next)
	p.set(2)
	networktest.Eventually(t, func() error {
		if all, err := p.h1.peerKeys(); !slices.Contains(all, networktest.PublicKey(next)) {
			return fmt.Errorf("peers %v, %w; want the next key", all, err)
		}
		return nil
	})
}

// peerKeys returns the keys that the host's WireGuard accepts, in the tunnel process or in the kernel.
func (h *host) peerKeys() (all []wgtypes.Key, err error) {
	if h.tunnel.isWanted() {
		handshakes, _, err := tunnel.ReadStatus(h.manager.TunnelFile())
		return slices.Collect(maps.Keys(handshakes)), err
	}
	err = netns.Do(h.manager.RouterNamespace(), func() error {
		c, err := wgctrl.New()
		if err != nil {
			return err
		}
		defer c.Close()
		link, err := c.Device(overlay.WireGuardLink)
		if err != nil {
			return err
		}
		for _, p := range link.Peers {
			all = append(all, p.PublicKey)
		}
		return nil
	})
	return all, err
}

// useKey makes the second host use its next key, as the managers permit it.
func (p *pair) useKey(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), networktest.Timeout)
	defer cancel()
	p.h2.key = p.NextKeys[2]
	p.h2.manager.SetKey(p.h2.key, cancel)
	if <-ctx.Done(); !errors.Is(ctx.Err(), context.Canceled) {
		t.Error("the host does not use its next key")
	}
}

// forgetKey sends the new state after the second host has reported its new key.
func (p *pair) forgetKey() {
	p.Keys[2] = p.NextKeys[2]
	delete(p.NextKeys, 2)
	p.set(2)
}

// maxKeySilence is the time after which WireGuard repeats a handshake. A change of key must not need that. The silence is
// about 0.2 s, and up to 3 s if the handshakes of both hosts cross.
const maxKeySilence = device.RekeyTimeout

func (p *pair) replaceKey(t *testing.T) {
	p.offerKey(t, 101)
	open := dial(t, p.c1, "10.0.1.12:82", p.c2)
	stop, silence := make(chan struct{}), make(chan time.Duration)
	go func() {
		longest := time.Duration(0)
		for {
			select {
			case <-stop:
				silence <- longest
				return
			default:
			}
			start := time.Now()
			open.exchange(t, 10)
			longest = max(longest, time.Since(start))
		}
	}()
	p.useKey(t)
	p.forgetKey()
	networktest.Eventually(t, p.works)
	close(stop)
	longest := <-silence
	if t.Logf("the connection was silent for %v", longest); longest >= maxKeySilence {
		t.Errorf("the connection was silent for %v; want less than %v", longest, maxKeySilence)
	}
}

// replaceKeyWithoutManager checks that a host without contact to the managers follows the other one.
func (p *pair) replaceKeyWithoutManager(t *testing.T) {
	p.offerKey(t, 102)
	p.useKey(t)
	networktest.Eventually(t, p.works)
	p.forgetKey()
	networktest.Eventually(t, p.works)
}
