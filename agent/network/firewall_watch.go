package network

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"time"
)

// A firewallWatch makes Run look at the host's rules when the kernel reports a change of nftables, so that a reload of the host's
// firewall closes published ports only for a moment. An event only causes a look. So the events of this daemon's own changes
// need no filter: the look finds nothing to do.
type firewallWatch struct {
	// own is the look at the tables "skep", and foreign the look at the tables of other programs. Each has its own pace, so that a
	// program that changes its rules all the time does not delay the repair of the tables "skep".
	own, foreign pacedLook

	subscription subscription  // nil: none
	ended        chan struct{} // closed when the goroutine that reads subscription has ended
	failing      bool          // the last attempt to subscribe has failed
}

// A subscription is the result of Router.Subscribe.
type subscription interface {
	Forward(own, foreign chan<- struct{}) error
	Close()
}

// watchFirewall subscribes to the events while the host has rules, and again if the subscription has failed. Without a
// subscriber, the kernel saves the work for the events.
func (m *Manager) watchFirewall(ctx context.Context) {
	w := &m.firewall
	select {
	case <-w.ended:
		w.stop()
	default:
	}
	if !m.router.HasHostRules() || m.cfg.withoutEvents {
		w.stop()
		return
	}
	if w.subscription != nil {
		return
	}
	warn := func(err error) {
		m.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "cannot watch the host's firewall, so a reload can close published ports for 5 s; will retry", slog.Any("err", err))
	}
	events, err := m.router.Subscribe()
	if err != nil && !w.failing {
		warn(err)
	}
	if w.failing = err != nil; w.failing {
		return
	}
	ended := make(chan struct{})
	w.subscription, w.ended = events, ended
	go func() {
		defer close(ended)
		if err := events.Forward(w.own.events, w.foreign.events); !errors.Is(err, os.ErrClosed) {
			warn(err)
		}
	}()
}

// stop ends the subscription, if there is one, and waits for its goroutine.
func (w *firewallWatch) stop() {
	if w.subscription != nil {
		w.subscription.Close()
		<-w.ended
		w.subscription, w.ended = nil, nil
	}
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

// lookAtForeignRules puts the rules for containers back into the firewalls of other programs.
func (m *Manager) lookAtForeignRules(ctx context.Context) {
	m.firewall.foreign.beginLook(time.Now())
	_ = m.router.PassOtherFirewalls(ctx) // the next check of the host tries again, and logs the error
	m.firewall.foreign.endLook(time.Now())
}
