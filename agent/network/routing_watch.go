package network

import (
	"context"
	"log/slog"
	"time"
)

// A routingWatch makes Run look at the host's routing when the kernel reports a change of a routing rule or of an address, or the
// loss of a route to the router. As with a firewallWatch, an event only causes a look.
type routingWatch struct {
	look pacedLook
	eventReader
}

// watchRouting subscribes to the events while the host has rules.
func (m *Manager) watchRouting(ctx context.Context) {
	w := &m.routing
	subscribe := func() (subscription, error) {
		s, err := m.router.SubscribeToRouting()
		if err != nil {
			return subscription{}, err
		}
		return subscription{forward: func() error { return s.Forward(w.look.events) }, close: s.Close}, nil
	}
	w.keep(m.router.HasHostRules() && !m.cfg.withoutEvents, subscribe, func(err error) {
		m.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "cannot watch the host's routing rules, so a change of them can close published ports for 30 s; will retry", slog.Any("err", err))
	})
}

// lookAtRouting reports whether the host's routing needs an update. That update counts as a part of the look, so Run ends the look.
func (m *Manager) lookAtRouting(ctx context.Context) (differs bool) {
	m.routing.look.beginLook(time.Now())
	if m.router.RoutingDiffers(ctx) {
		m.router.Invalidate()
		return true
	}
	m.routing.look.endLook(time.Now())
	return false
}
