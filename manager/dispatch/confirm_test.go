package dispatch

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// TestALeaderConfirmsNoHeartbeatWithoutAQuorum matters because another manager may
// already lead, and may have started the node's lease earlier.
func TestALeaderConfirmsNoHeartbeatWithoutAQuorum(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, _ *replica, leader, _ *manager) {
		var lost atomic.Bool
		leader.raft.barrier = func(context.Context) error {
			if lost.Load() {
				return errors.New("no quorum")
			}
			return nil
		}
		a := leader.open(ctx, t, 1, opening(1))
		a.until("a confirmed heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
		lost.Store(true)
		if err := a.Send(&dispatchv1.SessionRequest{Heartbeat: 2}); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(5*time.Second, func() { lost.Store(false) })
		began := time.Now()
		a.until("a confirmed heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 2 })
		if took := time.Since(began); took < 5*time.Second || took > 6*time.Second {
			t.Errorf("the heartbeat was confirmed after %v, want shortly after the quorum returned at 5 s", took)
		}
	})
}

// TestADeposedLeaderConfirmsNoHeartbeat checks a barrier that succeeds through the next
// leader, which has not counted the heartbeat.
func TestADeposedLeaderConfirmsNoHeartbeat(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		checks := 0
		raft := &fakeRaft{self: true}
		raft.barrier = func(context.Context) error {
			checks++
			raft.self = false
			return nil
		}
		agg := newAggregator(Config{Store: newReplica(t).Store, Raft: raft})
		over := make(chan struct{})
		go func() { _ = agg.confirm(ctx); close(over) }()
		c, err := agg.connect(nodeN(2))
		if err != nil {
			t.Fatal(err)
		}
		l := &dispatchv1.Liveness{Node: nodeN(1).Bytes(), Session: 1, Heartbeat: 1}
		if err := agg.handle(c, &dispatchv1.RelayRequest{Liveness: []*dispatchv1.Liveness{l}}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		stop()
		<-over
		if got := c.nextResponse(0).GetAcks(); checks == 0 || len(got) > 0 {
			t.Errorf("after %d barriers confirmed = %v, want none after at least one barrier", checks, got)
		}
	})
}

// TestAFollowerThatWasCutOffConfirmsHeartbeatsWhenItsReplicaIsCurrent: otherwise its agents would start tasks that
// were replaced in the meantime.
func TestAFollowerThatWasCutOffConfirmsHeartbeatsWhenItsReplicaIsCurrent(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, _ *replica, _, follower *manager) {
		var behind atomic.Bool
		follower.raft.barrier = func(context.Context) error {
			for behind.Load() {
				time.Sleep(10 * time.Millisecond)
			}
			return nil
		}
		a := follower.open(ctx, t, 1, opening(1))
		a.until("a confirmed heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
		confirm := func(beat uint64) time.Duration {
			if err := a.Send(&dispatchv1.SessionRequest{Heartbeat: beat}); err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			a.until("a confirmed heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == beat })
			return time.Since(began)
		}
		time.Sleep(defaultLease * 3 / 4)
		behind.Store(true)
		time.AfterFunc(3*time.Second, func() { behind.Store(false) })
		if took := confirm(2); took < 3*time.Second || took > 4*time.Second {
			t.Errorf("after a silence, the heartbeat was confirmed after %v, want shortly after the replica was current at 3 s", took)
		}
		behind.Store(true)
		if took := confirm(3); took > time.Second {
			t.Errorf("the next heartbeat was confirmed after %v, want no wait for the replica", took)
		}
		behind.Store(false)
	})
}

// TestOneBarrierConfirmsTheHeartbeatsOfAllNodes also checks that there is no barrier
// without a waiting heartbeat.
func TestOneBarrierConfirmsTheHeartbeatsOfAllNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		r := newReplica(t)
		checks := 0
		agg := newAggregator(Config{Store: r.Store, Raft: &fakeRaft{self: true, barrier: func(context.Context) error { checks++; return nil }}})
		over := make(chan struct{})
		go func() { _ = agg.confirm(ctx); close(over) }()
		c, err := agg.connect(nodeN(2))
		if err != nil {
			t.Fatal(err)
		}
		const seconds = 10
		for beat := range uint64(100 * seconds) { // from three nodes in turn
			l := &dispatchv1.Liveness{Node: nodeN(byte(beat%3) + 1).Bytes(), Session: 1, Heartbeat: beat + 1}
			if err := agg.handle(c, &dispatchv1.RelayRequest{Liveness: []*dispatchv1.Liveness{l}}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if most := int(seconds*time.Second/confirmInterval) + 2; checks > most || checks < most/2 {
			t.Errorf("%d barriers in %d s of heartbeats, want at most %d", checks, seconds, most)
		}
		if got := c.nextResponse(0); len(got.GetAcks()) != 3 {
			t.Errorf("confirmed = %v, want the heartbeats of three nodes", got)
		}
		before := checks
		time.Sleep(time.Hour)
		synctest.Wait()
		if checks != before {
			t.Errorf("%d barriers without an unconfirmed heartbeat, want 0", checks-before)
		}
		stop()
		<-over
	})
}

// TestAnIdleClusterNeedsOneBarrierPerHeartbeatPeriod starts agents at different times. After a while
// they receive their confirmations together.
func TestAnIdleClusterNeedsOneBarrierPerHeartbeatPeriod(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer time.Sleep(defaultHeartbeat)
		defer stop()
		r := newReplica(t)
		var checks atomic.Int64
		agg := newAggregator(Config{Store: r.Store, Raft: &fakeRaft{self: true, barrier: func(context.Context) error { checks.Add(1); return nil }}})
		go func() { _ = agg.confirm(ctx) }()
		const nodes = 20
		for n := range byte(nodes) {
			agg.leases.add(nodeN(n+1), nil)
		}
		for n := range byte(nodes) {
			go func() {
				c, _ := agg.connect(nodeN(n + 1))
				time.Sleep(time.Duration(n) * 97 * time.Millisecond)
				for beat := uint64(1); ctx.Err() == nil; beat++ {
					l := &dispatchv1.Liveness{Node: nodeN(n + 1).Bytes(), Session: 1, Heartbeat: beat}
					if err := agg.handle(c, &dispatchv1.RelayRequest{Liveness: []*dispatchv1.Liveness{l}}); err != nil {
						t.Error(err)
					}
					select {
					case <-ctx.Done():
						return
					case <-c.wake:
					}
					c.nextResponse(0)
					time.Sleep(defaultHeartbeat)
				}
			}()
		}
		time.Sleep(30 * time.Minute)
		before := checks.Load()
		const periods = 300
		time.Sleep(periods * defaultHeartbeat)
		if got := checks.Load() - before; got > periods*3/2 {
			t.Errorf("%d barriers in %d heartbeat periods of %d agents, want about one per period", got, periods, nodes)
		}
	})
}
