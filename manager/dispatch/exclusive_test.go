package dispatch

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// exclusiveService adds an exclusive service in place of that of [replica.service].
func (r *replica) exclusiveService() {
	r.do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{
		Id: nodeN(50).Bytes(), Spec: &modelv1.ServiceSpec{Name: "database", Exclusive: true}, Current: 1, Target: 1, LastRevision: 1,
	}}}, &logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{
		Service: nodeN(50).Bytes(), Number: 1, Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "postgres"}},
	}}})
}

// beat sends a heartbeat and returns the response that confirms it.
func (a *agent) beat(n uint64) *dispatchv1.SessionResponse {
	a.t.Helper()
	if err := a.Send(&dispatchv1.SessionRequest{Heartbeat: n}); err != nil {
		a.t.Fatal(err)
	}
	return a.until("the confirmation of the heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == n })
}

func TestAConfirmedHeartbeatHasALeaseForExclusiveServices(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		a := follower.open(ctx, t, 1, opening(1))
		if got := a.beat(2).GetExclusive(); got != nil {
			t.Errorf("lease without an exclusive service = %v, want none", got)
		}
		r.exclusiveService()
		got := a.beat(3).GetExclusive()
		if stop, kill := time.Duration(got.GetStopAfter()), time.Duration(got.GetKillAfter()); stop != 10*time.Second || kill != 15*time.Second {
			t.Errorf("containers stop after %v and are killed after %v, want 10s and 15s", stop, kill)
		}
	})
}

func TestTheLeasesOfASilentNodeEndOnceAndForGood(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		ended := func() uint64 { synctest.Wait(); return r.Snapshot().Node(nodeN(1)).GetLeaseEnded() }
		r.exclusiveService()
		a := follower.open(ctx, t, 1, opening(1))
		time.Sleep(time.Minute) // the leases of earlier leaders have ended
		a.beat(2)               // otherwise the leases may end right after the task was created
		r.task(10, 1)
		last := time.Now() // the confirmation comes later
		a.beat(3)
		time.Sleep(time.Until(last.Add(17 * time.Second)))
		if got := ended(); got != 0 {
			t.Errorf("the leases ended %v after the last heartbeat, want 17 s", time.Since(last))
		}
		time.Sleep(2 * time.Second)
		first := ended()
		if first == 0 {
			t.Fatalf("the leases have not ended %v after the last heartbeat, want 17 s", time.Since(last))
		}
		if got := a.beat(4).GetExclusive().GetEnded(); got != first {
			t.Errorf("the next lease excludes tasks up to index %d, want %d", got, first)
		}
		time.Sleep(time.Minute)
		if got := ended(); got != first {
			t.Errorf("the leases ended again at index %d, although no task depended on it", got)
		}
	})
}

// restart announces a restart of the daemon, as an agent does, and returns the acknowledgement.
func (a *agent) restart(heartbeat uint64) *dispatchv1.SessionResponse {
	a.t.Helper()
	if err := errors.Join(a.Send(&dispatchv1.SessionRequest{Farewell: restarting, Heartbeat: heartbeat}), a.CloseSend()); err != nil {
		a.t.Fatal(err)
	}
	return a.until("the acknowledgement", func(m *dispatchv1.SessionResponse) bool { return m.GetFarewellCommitted() })
}

// TestARestartGetsALongerLease: the acknowledgement passes through a manager that does not lead.
func TestARestartGetsALongerLease(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		length := func() time.Duration {
			synctest.Wait()
			return time.Duration(r.Snapshot().Node(nodeN(1)).GetStatus().GetRestartLease())
		}
		a := follower.open(ctx, t, 1, opening(1))
		if got := a.restart(2); got.GetExclusive() != nil || length() != 0 {
			t.Errorf("lease without an exclusive service = %v, recorded for %v; want none", got.GetExclusive(), length())
		}
		r.exclusiveService()
		if got := follower.open(ctx, t, 1, opening(2)).restart(2); got.GetExclusive() != nil || length() != 0 {
			t.Errorf("lease of a node without an exclusive task = %v, recorded for %v; want none", got.GetExclusive(), length())
		}
		a = follower.open(ctx, t, 1, opening(3))
		a.beat(2)
		r.task(10, 1)
		began := time.Now()
		got := a.restart(3)
		if stop, kill := time.Duration(got.GetExclusive().GetStopAfter()), time.Duration(got.GetExclusive().GetKillAfter()); got.GetHeartbeat() != 3 || stop != time.Minute || kill != 65*time.Second {
			t.Errorf("from heartbeat %d, containers stop after %v and are killed after %v; want 1m0s and 1m5s from heartbeat 3", got.GetHeartbeat(), stop, kill)
		}
		if length() != 65*time.Second {
			t.Errorf("the node's status has a lease of %v, want 1m5s", length())
		}
		a = follower.open(ctx, t, 1, opening(4))
		for n := uint64(2); time.Since(began) < 67*time.Second; n++ {
			if length() == 0 {
				t.Fatalf("the record of the lease was deleted after %v", time.Since(began))
			}
			a.beat(n)
			time.Sleep(time.Second)
		}
		if time.Sleep(2 * time.Second); length() != 0 {
			t.Error("the record of the lease remains after its end")
		}
	})
}

// TestOnlyTheSameLeaderGivesALeaseForARestart: another leader may have ended the leases of the node meanwhile.
func TestOnlyTheSameLeaderGivesALeaseForARestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newReplica(t)
		r.exclusiveService()
		r.task(10, 1)
		raft := &fakeRaft{self: true, term: 3}
		for _, tt := range []struct {
			name   string
			during func()
			want   bool
		}{
			{"the same leader", func() {}, true},
			{"a later term", func() { raft.term++ }, false},
			{"the node was removed", func() {
				r.do(&logv1.Operation{Op: &logv1.Operation_LeaseEnded{LeaseEnded: &logv1.LeaseEnded{Node: nodeN(1).Bytes()}}})
				r.do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: logv1.Kind_KIND_NODE, Key: nodeN(1).Bytes()}}})
			}, false},
		} {
			agg := newAggregator(Config{Store: r.Store, Raft: raft, Log: slog.New(slog.DiscardHandler)})
			c, err := agg.connect(nodeN(2))
			if err != nil {
				t.Fatal(err)
			}
			l := &dispatchv1.Liveness{Node: nodeN(1).Bytes(), Session: 1, Heartbeat: 1, Ended: true, Farewell: restarting}
			if err := agg.handle(c, &dispatchv1.RelayRequest{Liveness: []*dispatchv1.Liveness{l}}); err != nil {
				t.Fatal(err)
			}
			units, done, _ := agg.batch(time.Now())
			for _, u := range units {
				r.do(u.GetOperations()...)
			}
			tt.during()
			agg.acknowledgeBatch(done)
			got := c.nextResponse(0).GetAcks()
			if len(got) != 1 || !got[0].GetFarewell() || (got[0].GetExclusive() != nil) != tt.want {
				t.Errorf("%s: acknowledgement %v, want one with a lease: %v", tt.name, got, tt.want)
			}
		}
	})
}

func TestTheLeaderEndsFormerLeases(t *testing.T) {
	t.Parallel()
	inBubble(t, func(_ context.Context, t *testing.T, r *replica, _, _ *manager) {
		c := r.Snapshot().Cluster()
		r.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{
			Id: c.GetId(), History: []byte("restored"), Spec: &modelv1.ClusterSpec{}, FeatureLevel: featurelevel.Floor}}})
		waits := func() bool { synctest.Wait(); return r.Snapshot().Cluster().GetFormerLeases() }
		if !waits() {
			t.Fatal("a restored cluster does not wait for former leases")
		}
		time.Sleep(67 * time.Second) // a node can have a lease for a restart
		if !waits() {
			t.Error("the former leases ended within 67 s")
		}
		time.Sleep(2 * time.Second)
		if waits() {
			t.Error("the former leases have not ended after 69 s, want 67 s")
		}
	})
}

// removeCompromised removes a node as "ctl node rm --compromised" does.
func (r *replica) removeCompromised(node byte) {
	c := proto.CloneOf(r.Snapshot().Cluster())
	c.Condemnation = &modelv1.Condemnation{Nodes: []*modelv1.Condemned{{Node: nodeN(node).Bytes(), Remove: true}}}
	r.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}},
		&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: logv1.Kind_KIND_NODE, Key: nodeN(node).Bytes()}}})
}

// TestTheLeasesOfTwoCompromisedNodesEndBeforeTheirSuccessorsStart: the second node gets leases while the cluster already
// waits for the first one.
func TestTheLeasesOfTwoCompromisedNodesEndBeforeTheirSuccessorsStart(t *testing.T) {
	t.Parallel()
	for _, gap := range []time.Duration{0, 5 * time.Second, 10 * time.Second, 15 * time.Second} {
		inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
			r.exclusiveService()
			one, two := follower.open(ctx, t, 1, opening(1)), follower.open(ctx, t, 3, opening(1))
			time.Sleep(time.Minute) // the leases of earlier leaders have ended
			one.beat(2)
			two.beat(2)
			r.task(10, 1)
			r.task(11, 3)
			r.removeCompromised(1)
			time.Sleep(gap)
			last := time.Now()
			two.beat(3)
			r.removeCompromised(3)
			waits := func() bool { synctest.Wait(); return r.Snapshot().Cluster().GetFormerLeases() }
			time.Sleep(time.Until(last.Add(17 * time.Second)))
			if !waits() {
				t.Errorf("removed %v apart: the leases ended less than 17 s after the last heartbeat of the second node", gap)
			}
			time.Sleep(2 * time.Second)
			if waits() {
				t.Errorf("removed %v apart: the leases have not ended 19 s after the last heartbeat of the second node", gap)
			}
		})
	}
}

// TestALeaderOfALaterTermDoesNotConfirmEarlierHeartbeats: this manager lost the lead and got it back, so another one
// may have counted leases between.
func TestALeaderOfALaterTermDoesNotConfirmEarlierHeartbeats(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		raft := &fakeRaft{self: true, term: 3}
		raft.barrier = func(context.Context) error { raft.term = 5; return nil }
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
		if got := c.nextResponse(0).GetAcks(); raft.term != 5 || len(got) > 0 {
			t.Errorf("confirmed = %v in term %d, want none after a barrier", got, raft.term)
		}
	})
}
