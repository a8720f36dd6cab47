package session

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// fixtureLease is the lease of the fake managers.
const fixtureLease = 12 * time.Second

// startOverTCP starts the client with connections whose packets are acknowledged until the result is set.
func (f *fixture) startOverTCP(t *testing.T) (dropped *atomic.Bool) {
	dropped = new(atomic.Bool)
	f.isAcknowledged = func(*grpc.ClientConn) bool { return !dropped.Load() }
	f.start(t)
	within(t, time.Second, "the first session", func() bool { return f.Status().Confirmed })
	return dropped
}

// stallLeader lets no manager confirm a heartbeat for a time, and waits for the next confirmation.
func (f *fixture) stallLeader(t *testing.T, d time.Duration) {
	for _, m := range f.managers {
		m.set(func() { m.noConfirm = true })
	}
	time.Sleep(d)
	for _, m := range f.managers {
		m.set(func() { m.noConfirm = false })
	}
	within(t, fixtureLease/3, "a confirmation", func() bool { return f.Status().Confirmed })
}

// recordDials returns a function that returns all connections of the client so far.
func (f *fixture) recordDials() func() []*grpc.ClientConn {
	var conns []*grpc.ClientConn
	f.cfg.Dial = func(ctx context.Context, to *cav1.Manager) (*grpc.ClientConn, error) {
		conn, err := f.dial(ctx, to)
		f.record(func() { conns = append(conns, conn) })
		return conn, err
	}
	return func() (all []*grpc.ClientConn) {
		f.record(func() { all = slices.Clone(conns) })
		return all
	}
}

func (f *fixture) sessionsOpened() (n int) {
	for _, m := range f.managers {
		n += len(m.openings())
	}
	return n
}

func TestASlowLeaderCostsAtMostOneNewSession(t *testing.T) {
	for name, tt := range map[string]struct{ managers, want int }{"one manager": {1, 0}, "three managers": {3, 1}} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, tt.managers, func(t *testing.T, f *fixture) {
				f.startOverTCP(t)
				f.stallLeader(t, 2*fixtureLease)
				if got := f.sessionsOpened() - 1; got != tt.want {
					t.Errorf("%d new sessions, want %d", got, tt.want)
				}
			})
		})
	}
}

func TestAnOverloadDoesNotHideAFailedManager(t *testing.T) {
	for name, tt := range map[string]struct {
		managers     int
		after, limit time.Duration
		dropsPackets bool
	}{
		"its host is dead":              {3, fixtureLease / 4, fixtureLease * 2 / 3, true},
		"the only connection is dead":   {1, 0, fixtureLease * 2 / 3, true},
		"it hangs":                      {3, fixtureLease / 4, fixtureLease * 2 / 3, false},
		"a proxy swallows the messages": {1, 0, (slowLeases + 1) * fixtureLease, false},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, tt.managers, func(t *testing.T, f *fixture) {
				dropped := f.startOverTCP(t)
				f.stallLeader(t, fixtureLease)
				time.Sleep(tt.after)
				m, before := f.current(t), f.sessionsOpened()
				m.set(func() { m.noConfirm = true })
				dropped.Store(tt.dropsPackets)
				within(t, tt.limit, "a new session", func() bool { return f.sessionsOpened() > before })
			})
		})
	}
}

func TestAClientLeavesOneHungManagerAfterAnotherWithOneNewConnection(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		conns := f.recordDials()
		f.startOverTCP(t)
		for range 4 {
			m := f.current(t)
			m.set(func() { m.noConfirm = true })
			within(t, fixtureLease*2/3, "another manager", func() bool { return f.Status().Manager != m.entry && f.Status().Confirmed })
			m.set(func() { m.noConfirm = false })
		}
		time.Sleep(maxReuse + fixtureLease)
		open := slices.DeleteFunc(conns(), func(c *grpc.ClientConn) bool { return c.GetState() == connectivity.Shutdown })
		if len(conns()) != 2 || len(open) != 1 {
			t.Errorf("%d connections, of which %d stay open; want 2 and 1", len(conns()), len(open))
		}
	})
}

func TestAClientThatReusesAConnectionFindsAnyQuorum(t *testing.T) {
	for name, managers := range map[string]int{"three": 3, "five": 5} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, managers, func(t *testing.T, f *fixture) {
				conns := f.recordDials()
				f.startOverTCP(t)
				first := f.current(t)
				for _, m := range f.managers {
					m.set(func() { m.noConfirm, m.end = true, &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_BEHIND} })
				}
				time.Sleep(time.Minute)
				if got := len(conns()) - 1; managers == 3 && got != 1 {
					t.Errorf("%d new connections, want 1", got)
				}
				// The quorum returns among the managers that the client has tried least.
				others := slices.DeleteFunc(slices.Clone(f.managers), func(m *manager) bool { return m == first })
				slices.SortFunc(others, func(a, b *manager) int { return len(a.openings()) - len(b.openings()) })
				for _, m := range others[:managers/2+1] {
					m.set(func() { m.noConfirm, m.end = false, nil })
				}
				within(t, fixtureLease/3, "a session with the quorum", func() bool { return f.Status().Confirmed })
			})
		})
	}
}

// A root rotation renews the certificates of all nodes within seconds.
func TestARenewalDoesNotHideAManagerThatLosesTheLeader(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		f.startOverTCP(t)
		m := f.current(t)
		m.set(func() { m.noConfirm = true })
		f.Renewed()
		within(t, fixtureLease*5/6, "another manager", func() bool { return f.Status().Manager != m.entry && f.Status().Confirmed })
	})
}

// The leader ignores a session after it has counted a newer one, even if the client has given that up.
func TestOtherMessagesDoNotHideAManagerThatConfirmsNothing(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		f.startOverTCP(t)
		f.stallLeader(t, fixtureLease)
		time.Sleep(fixtureLease / 4)
		m := f.current(t)
		m.set(func() { m.noConfirm = true })
		for range slowLeases + 1 {
			time.Sleep(fixtureLease)
			m.set(func() {
				for s := range m.sessions {
					s.Send(&dispatchv1.SessionResponse{Desired: &dispatchv1.DesiredNodeState{}})
				}
			})
		}
		if !f.Status().Confirmed {
			t.Error("the client stays with a manager that confirms nothing")
		}
	})
}

// The leader has counted a session at the second manager, and ignores the older one. That manager then loses the quorum,
// which the first one keeps with a witness.
func TestAClientReplacesItsSessionAfterItHasLostANewerOne(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		conns := f.recordDials()
		f.startOverTCP(t)
		second := f.managers[1-slices.Index(f.managers, f.current(t))]
		for _, m := range f.managers {
			m.set(func() { m.from = 3 })
		}
		within(t, fixtureLease, "a newer session", func() bool { return second.connected() == 1 })
		second.set(func() { second.end = &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_BEHIND} })
		conns()[1].Close()
		within(t, fixtureLease/3, "a confirmed session", func() bool { return f.Status().Confirmed })
	})
}
