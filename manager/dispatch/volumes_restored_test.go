package dispatch

import (
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestAfterARestoreAnUnchangedDescriptionIsWritten: placement waits for the first list of volumes from each
// node, and the list can be the one in the backup.
func TestAfterARestoreAnUnchangedDescriptionIsWritten(t *testing.T) {
	t.Parallel()
	r := newReplica(t)
	r.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{
		Id: nodeN(100).Bytes(), History: nodeN(102).Bytes(), FeatureLevel: featurelevel.Floor,
	}}})
	agg := newAggregator(Config{Store: r.Store, Raft: &fakeRaft{}})
	c, err := agg.connect(nodeN(1))
	if err != nil {
		t.Fatal(err)
	}
	send := func(desc *modelv1.NodeDescription) int {
		t.Helper()
		if err := agg.handle(c, &dispatchv1.RelayRequest{Liveness: []*dispatchv1.Liveness{{
			Node: nodeN(2).Bytes(), Boot: []byte("boot"), Session: 1, Heartbeat: 2, Description: desc,
		}}}); err != nil {
			t.Fatal(err)
		}
		ops := agg.nodeStatusOps()
		r.do(ops...)
		return len(ops)
	}
	send(nil) // the session began before the agent had its description
	if !r.Snapshot().AwaitsVolumes(r.Snapshot().Node(nodeN(2))) {
		t.Fatal("a session without a description counts as a list of volumes")
	}
	r.do(nodeObservationOp(nodeN(2), nil, &modelv1.NodeDescription{Hostname: "dev02", VolumesUnknown: true}))
	if n := send(&modelv1.NodeDescription{Hostname: "dev02", VolumesUnknown: true}); n != 1 {
		t.Errorf("%d operations for an unchanged description, want 1", n)
	}
	send(&modelv1.NodeDescription{Hostname: "dev02"})
	if r.Snapshot().AwaitsVolumes(r.Snapshot().Node(nodeN(2))) {
		t.Error("the state still waits for the volumes of the node")
	}
	if n := send(&modelv1.NodeDescription{Hostname: "dev02"}); n != 0 {
		t.Errorf("%d operations for the same description again, want none", n)
	}
}
