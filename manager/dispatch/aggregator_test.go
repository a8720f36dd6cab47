package dispatch

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheAggregatorAppliesClusterSettings(t *testing.T) {
	r := newReplica(t)
	agg := newAggregator(Config{Store: r.Store, Raft: &fakeRaft{}})
	if agg.leases.leaseTicks != ticks(defaultLease) || !agg.leases.massFailureGuard {
		t.Fatalf("a lease of %d ticks, guard %v; want the defaults", agg.leases.leaseTicks, agg.leases.massFailureGuard)
	}
	cluster := r.Snapshot().Cluster()
	r.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{
		Id: cluster.GetId(), History: cluster.GetHistory(),
		Spec: &modelv1.ClusterSpec{Lease: int64(time.Minute), MassExpiryGuardOff: true},
	}}})
	agg.applyChange(r.Snapshot(), store.Change{Kind: logv1.Kind_KIND_CLUSTER})
	if agg.leases.leaseTicks != ticks(time.Minute) || agg.leases.massFailureGuard {
		t.Errorf("a lease of %d ticks, guard %v; want the configured values", agg.leases.leaseTicks, agg.leases.massFailureGuard)
	}
}

// TestSettingsThatChangeWhileALeaderBeginsApply: requests that have waited for a leader are written just then. Without this, the
// leader replaces the tasks of a node that sends each heartbeat in time.
func TestSettingsThatChangeWhileALeaderBeginsApply(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newReplica(t)
		agg := newAggregator(Config{Store: r.Store, Commit: r.commit, Raft: &fakeRaft{self: true}, Log: slog.New(slog.DiscardHandler)})
		c := proto.CloneOf(r.Snapshot().Cluster())
		c.Spec = &modelv1.ClusterSpec{HeartbeatPeriod: int64(12 * time.Second), Lease: int64(time.Minute)}
		r.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
		ctx, stop := context.WithCancel(t.Context())
		over := make(chan error, 1)
		go func() { over <- agg.run(ctx) }()
		synctest.Wait()
		rc, err := agg.connect(nodeN(2))
		if err != nil {
			t.Fatal(err)
		}
		l := &dispatchv1.Liveness{Node: nodeN(1).Bytes(), Boot: []byte("boot"), Session: 1, Heartbeat: 2}
		if err := agg.handle(rc, &dispatchv1.RelayRequest{Liveness: []*dispatchv1.Liveness{l}}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(12 * time.Second)
		synctest.Wait()
		if s := r.Snapshot().Node(nodeN(1)).GetStatus(); s.GetState() != ready {
			t.Errorf("12 s after a heartbeat, with leases of a minute: the node is %v %q, want READY", s.GetState(), s.GetMessage())
		}
		stop()
		if err := <-over; err != nil {
			t.Error(err)
		}
	})
}

// TestTheAggregatorRemovesDeletedNodesAfterAWatchReset matters because deleted nodes would count
// for the mass failure guard.
func TestTheAggregatorRemovesDeletedNodesAfterAWatchReset(t *testing.T) {
	r := newReplica(t)
	agg := newAggregator(Config{Store: r.Store, Raft: &fakeRaft{}})
	r.do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: logv1.Kind_KIND_NODE, Key: nodeN(2).Bytes()}}})
	agg.syncNodes(r.Snapshot())
	if agg.leases.nodes[nodeN(2)] != nil || len(agg.leases.nodes) != 2 {
		t.Errorf("%d nodes have leases, want 2", len(agg.leases.nodes))
	}
}

func TestTheReasonOfAFailedPromotionIsStored(t *testing.T) {
	t.Parallel()
	const want = "port closed"
	r := newReplica(t)
	agg := newAggregator(Config{Store: r.Store, Commit: r.commit, Raft: &fakeRaft{self: true}, Log: slog.New(slog.DiscardHandler)})
	agg.syncNodes(r.Snapshot())
	rc, err := agg.connect(nodeN(2))
	if err != nil {
		t.Fatal(err)
	}
	l := &dispatchv1.Liveness{Node: nodeN(1).Bytes(), Boot: []byte("boot"), Session: 1, Heartbeat: 2,
		Description: &modelv1.NodeDescription{Hostname: "w1", PromotionFault: "port closed"}}
	if err := agg.handle(rc, &dispatchv1.RelayRequest{Liveness: []*dispatchv1.Liveness{l}}); err != nil {
		t.Fatal(err)
	}
	if d := agg.descriptions[nodeN(1)]; d.GetHostname() != "w1" || d.GetPromotionFault() != want {
		t.Errorf("the leader writes %v, want the reason %q", d, want)
	}
}
