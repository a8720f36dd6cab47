package control

import (
	"testing"
	"testing/synctest"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// failures runs the step of the leader, checks that a second one writes nothing, and returns the list.
func (w *world) failures() []*modelv1.NodeFailure {
	w.Helper()
	var indexes [2]uint64
	for i := range indexes {
		if err := RecordNodeFailures(w.Context(), w.DB); err != nil {
			w.Fatal(err)
		}
		indexes[i] = w.snapshot().Index()
	}
	resp, err := w.ListNodeFailures(w.Ctx(), &controlv1.ListNodeFailuresRequest{})
	if err != nil || indexes[0] != indexes[1] {
		w.Fatalf("got %v and the indexes %v, want no second entry", err, indexes)
	}
	return resp.GetFailures()
}

func TestTheFailureOfANodeIsRecordedFromLossToReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		ready := &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY}
		for n := range byte(3) {
			w.Observe(n+1, ready)
		}
		w.ThreeWebs(nil)
		w.Settle(nil)
		lost := now(w.snapshot())
		w.MarkDown(3, lost)
		if got := w.failures(); len(got) != 1 || got[0].GetName() != "dev03" || got[0].GetLostAt() != lost || got[0].GetTasks() != 1 || got[0].GetReplacedAt() != 0 {
			t.Fatalf("after the loss: got %v, want dev03 with one task that is not replaced", got)
		}
		w.Raft.Advance(12 * time.Second)
		w.Settle(nil)
		if got := w.failures()[0]; time.Duration(got.GetReplacedAt()-lost) < 12*time.Second || got.GetBackAt() != 0 {
			t.Fatalf("after the replacement: got %v, want it after 12 s, and no return", got)
		}
		w.Observe(3, ready)
		if got := w.failures()[0]; got.GetBackAt() < got.GetReplacedAt() {
			t.Fatalf("after the return: got %v", got)
		}
		w.Settle(nil) // the node stops its old task
		w.Raft.Advance(time.Minute)
		w.MarkDown(3, now(w.snapshot()))
		if got := w.failures(); len(got) != 2 || got[0].GetBackAt() != 0 || got[0].GetTasks() != 0 || got[1].GetLostAt() != lost {
			t.Fatalf("after a second loss: got %v, want the new failure before the old one", got)
		}
	})
}

func TestOnlyTheNewestFailuresStayAlsoIfMoreNodesAreDown(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for n := byte(2); n < 2+maxNodeFailures+20; n++ {
		w.Node(n, worker)
		w.MarkDown(n, int64(n))
		if n == 50 {
			w.failures()
		}
	}
	if got := w.failures(); len(got) != maxNodeFailures || got[0].GetLostAt() != maxNodeFailures+21 || got[len(got)-1].GetLostAt() != 22 {
		t.Errorf("got %d failures from %v to %v, want the last %d", len(got), got[0], got[len(got)-1], maxNodeFailures)
	}
}

func TestARestartOfAHostIsAFailureUnlessItEndsOne(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	w.MarkDown(2, w.snapshot().LogTime().UnixNano())
	w.failures()
	w.Raft.Advance(time.Minute)
	w.Node(4, worker) // so that the log has the new time
	for _, n := range []byte{2, 3} {
		w.Observe(n, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, RebootedAt: w.snapshot().LogTime().UnixNano()})
	}
	if got := w.failures(); len(got) != 2 || got[0].GetName() != "dev03" || got[0].GetBackAt() != got[0].GetLostAt() || got[1].GetBackAt() == 0 {
		t.Errorf("got %v, want the restart of dev03, and one ended failure of dev02", got)
	}
}
