package network

import (
	"errors"
	"log/slog"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestStatsCountThePacketsOfContainers(t *testing.T) {
	w := newWire(t)
	serve(t, w.Outside, "outside")
	p := newPair(t, w)
	must(t, p.works())
	s := p.h1.manager.Stats()
	if s.Updates.Count != 1 || s.UpdatesFailed != 0 {
		t.Errorf("%d updates and %d failed ones; want 1 and none", s.Updates.Count, s.UpdatesFailed)
	}
	if r := s.Router; r == nil || r.Sent.Packets == 0 || r.Received.Bytes <= r.Received.Packets || r.EncryptedLinks != 0 {
		t.Errorf("statistics of the router: %+v; want packets to and from the other host, and no encrypted link", r)
	}
	for _, test := range []struct {
		address, reason string
		err             syscall.Errno
	}{
		{"10.0.2.22", "separated", syscall.EHOSTUNREACH},
		{"10.0.1.99", "ended", syscall.ECONNREFUSED},
	} {
		before := p.h1.manager.Stats().Router.Refused[test.reason]
		expectRefused(t, p.c1, test.address, test.err)
		if after := p.h1.manager.Stats().Router.Refused[test.reason]; after <= before {
			t.Errorf("refused packets with the reason %s: %d, after another connection %d", test.reason, before, after)
		}
	}
}

func TestTheConnectionsOfTheRouterAreCountedApartFromThoseOfTheHost(t *testing.T) {
	p := newPair(t, newWire(t))
	const open = 20
	for range open {
		dial(t, p.c1, "10.0.1.12:81", p.c2)
	}
	if r := p.h1.manager.Stats().Router; r == nil || r.Connections.Tracked < open || r.Connections.Limit <= r.Connections.Tracked {
		t.Errorf("statistics of the router: %+v; want %d connections and a higher limit", r, open)
	}
	p.h1.stop()
	if _, have := p.h1.observe(); have.RouterConnections.Tracked < open || have.HostConnections.Tracked >= open || have.HostConnections.Limit == 0 {
		t.Errorf("a check finds %+v in the router and %+v on the host; want the %d connections only in the router", have.RouterConnections, have.HostConnections, open)
	}
}

func TestDurationOfAnUpdateIncludesFailedOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, err := New(Config{RunDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
		must(t, err)
		m.SetState(&dispatchv1.NetworkState{ChangedAt: time.Now().Add(-time.Second).UnixNano()}, 1)
		time.Sleep(time.Second)
		m.recordUpdate(m.takePending(), errors.New("failed"))
		time.Sleep(2 * time.Second)
		m.recordUpdate(m.takePending(), nil)
		m.recordUpdate(m.takePending(), nil) // a check without a change
		s := m.Stats()
		if s.UpdatesFailed != 1 || s.Updates.Count != 1 || s.Updates.Sum != 3 {
			t.Errorf("%d failed updates, %d others that took %v s; want 1 and 1 that took 3 s", s.UpdatesFailed, s.Updates.Count, s.Updates.Sum)
		}
		if s.CommittedUpdates.Count != 1 || s.CommittedUpdates.Sum != 4 {
			t.Errorf("%d updates that took %v s since the change on the managers; want 1 that took 4 s", s.CommittedUpdates.Count, s.CommittedUpdates.Sum)
		}
	})
}
