package dispatch

import (
	"testing"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestTheRecordDescribesTheMachineThatHasTheSession uses two machines with the same
// identity.
func TestTheRecordDescribesTheMachineThatHasTheSession(t *testing.T) {
	for name, committing := range map[string]bool{"the other machine's description is pending": false, "the other machine's description is being committed": true} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t)
			agg := newAggregator(Config{Store: r.Store, Raft: &fakeRaft{}})
			c, err := agg.connect(nodeN(1))
			if err != nil {
				t.Fatal(err)
			}
			number := uint64(0)
			opens := func(machine string) {
				t.Helper()
				number++
				err := agg.handle(c, &dispatchv1.RelayRequest{Liveness: []*dispatchv1.Liveness{{
					Node: nodeN(2).Bytes(), Boot: []byte(machine), Session: number, Heartbeat: 1, ObservedAddress: machine,
					Description: &modelv1.NodeDescription{Hostname: machine},
				}}})
				if err != nil {
					t.Fatal(err)
				}
			}
			opens("one")
			r.do(agg.nodeStatusOps()...)
			opens("clone")
			var late []*logv1.Operation
			if committing {
				late = agg.nodeStatusOps()
			}
			opens("one")
			r.do(append(late, agg.nodeStatusOps()...)...)
			n := r.Snapshot().Node(nodeN(2))
			if got := n.GetDescription().GetHostname(); got != "one" || n.GetStatus().GetObservedAddress() != "one" {
				t.Errorf("the record describes %q at %q, want the machine one", got, n.GetStatus().GetObservedAddress())
			}
		})
	}
}
