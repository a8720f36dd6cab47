package dispatch

import (
	"testing"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A daemon that has restarted reports no kept ports until its first update of the kernel.
func TestKeptPortsThatReturnDuringACommitAreStored(t *testing.T) {
	t.Parallel()
	for _, committing := range []bool{false, true} {
		r := newReplica(t)
		agg := newAggregator(Config{Store: r.Store, Raft: &fakeRaft{}})
		c, err := agg.connect(nodeN(1))
		if err != nil {
			t.Fatal(err)
		}
		report := func(session, heartbeat uint64, ports ...string) {
			l := &dispatchv1.Liveness{Node: nodeN(2).Bytes(), Boot: []byte("boot"), Session: session, Heartbeat: heartbeat,
				Description: &modelv1.NodeDescription{Hostname: "w1", KeptPorts: ports}}
			if err := agg.handle(c, &dispatchv1.RelayRequest{Liveness: []*dispatchv1.Liveness{l}}); err != nil {
				t.Fatal(err)
			}
		}
		report(1, 1, "31001")
		r.do(agg.nodeStatusOps()...)
		report(2, 1)
		late := agg.nodeStatusOps()
		if !committing {
			r.do(late...)
			late = nil
		}
		report(2, 2, "31001")
		r.do(append(late, agg.nodeStatusOps()...)...)
		if got := r.Snapshot().Node(nodeN(2)).GetDescription().GetKeptPorts(); len(got) != 1 {
			t.Errorf("during a commit: %v; the record has the kept ports %q, want 31001", committing, got)
		}
	}
}
