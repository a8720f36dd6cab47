package network

import (
	"context"
	"log/slog"
	"time"
)

// A firewallWatch makes Run look at the host's rules when the kernel reports a change of nftables, so that a reload of the host's
// firewall closes published ports only for a moment. An event only causes a look. So the events of this daemon's own changes
// need no filter: the look finds nothing to do.
type firewallWatch struct {
	// own is the look at the tables "skep", and foreign the look at the tables of other programs. Each has its own pace, so that a
	// program that changes its rules all the time does not delay the repair of the tables "skep".
	own, foreign pacedLook

	eventReader
}

// watchFirewall subscribes to the events while the host has rules. Without a subscriber, the kernel saves the work for the events.
func (m *Manager) watchFirewall(ctx context.Context) {
	w := &m.firewall
	subscribe := func() (subscription, error) {
		s, err := m.router.Subscribe()
		if err != nil {
			return subscription{}, err
		}
		return subscription{forward: func() error { return s.Forward(w.own.events, w.foreign.events) }, close: s.Close}, nil
	}
	w.keep(m.router.HasHostRules() && !m.cfg.withoutEvents, subscribe, func(err error) {
		m.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "cannot watch the host's firewall, so a reload can close published ports for 5 s; will retry", slog.Any("err", err))
	})
}

// lookAtOwnRules reports whether the host's rules need an update. That update counts as a part of the look, so Run ends the look.
func (m *Manager) lookAtOwnRules() (lost bool) {
	m.firewall.own.beginLook(time.Now())
	if m.router.HasLostHostRules() {
		m.router.Invalidate()
		return true
	}
	m.firewall.own.endLook(time.Now())
	return false
}

// lookAtForeignRules puts the rules for containers back into the firewalls of other programs. It reports whether the host's
// rules need an update, because the host has got input rules.
func (m *Manager) lookAtForeignRules(ctx context.Context) (differs bool) {
	m.firewall.foreign.beginLook(time.Now())
	if differs = m.router.InputDiffers(ctx); differs {
		m.router.Invalidate()
	}
	_ = m.router.PassOtherFirewalls() // the next check of the host tries again, and logs the error
	m.firewalld.wake()
	m.firewall.foreign.endLook(time.Now())
	return differs
}
