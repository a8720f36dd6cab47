package store

import (
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withKeptTask returns a store whose service db has the task 11 on node 1, which is Down, and the task 12 on node 2.
func withKeptTask(t *testing.T) *Store {
	t.Helper()
	s := withShopAndBank(t)
	must(t, s, opNode(num(1)), opNode(num(2)), opService(num(5), "db"), opTask(num(11), num(5), num(1), 1), opTask(num(12), num(5), num(2), 2),
		opSeen(num(1), &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN}, nil))
	return s
}

func wantOnlyKeptTaskEnded(t *testing.T, s *Store) {
	t.Helper()
	if kept, other := s.Snapshot().Task(num(11)), s.Snapshot().Task(num(12)); kept.Desired != taskstate.Shutdown || other.Desired != taskstate.Running {
		t.Errorf("desired states %v and %v, want a shutdown only on the node that is down", kept.Desired, other.Desired)
	}
}

func TestTheEntryThatRemovesANodeEndsItsKeptTasks(t *testing.T) {
	t.Parallel()
	s := withKeptTask(t)
	if err := commitAs(s, "", func(tx *Tx) error { return tx.Delete(KindNode, num(1).Bytes()) }); err != nil {
		t.Fatal(err)
	}
	wantOnlyKeptTaskEnded(t, s)
}

func TestATeamEndsNoTaskExceptAKeptOne(t *testing.T) {
	t.Parallel()
	s := withKeptTask(t)
	for what, d := range map[string]*logv1.Decide{
		"a stop on a ready node": {Task: num(12).Bytes(), Desired: taskstate.Shutdown},
		"a removal":              {Task: num(11).Bytes(), Desired: taskstate.Remove},
	} {
		if err := commitAs(s, "shop", func(tx *Tx) error { return tx.do(opDecide(d)) }); !errdefs.IsPermissionDenied(err) {
			t.Errorf("%s: %v, want permission denied", what, err)
		}
	}
	for node := range uint64(2) {
		if err := commitAs(s, "shop", func(tx *Tx) error { return tx.EndKeptTasks(num(node+1), "unpinned", func(*Task) bool { return true }) }); err != nil {
			t.Fatal(err)
		}
	}
	wantOnlyKeptTaskEnded(t, s)
}
