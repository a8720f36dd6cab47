package consensus

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestALeaderWithAFullDiskTransfersLeadership(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, first, second := twoMembers(t, &testMachine{})
		first, d := faulty(first, nil)
		a, b := mustOpen(t, first), mustOpen(t, second)
		stopA, stopB := running(t, a), running(t, b)
		untilLeader(t, a)
		add := Change{Kind: AddLearner, RaftID: second.RaftID, Address: "b"}
		if err := a.ChangeMembership(t.Context(), add, []byte("add")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second) // a learner must be active for two seconds before it is promoted
		if err := a.ChangeMembership(t.Context(), Change{Kind: Promote, RaftID: second.RaftID}, []byte("promote")); err != nil {
			t.Fatal(err)
		}

		d.free.Store(freeBytes - 1)
		untilLeader(t, b)
		if _, err := b.Propose(t.Context(), []byte("x")); err != nil {
			t.Errorf("a write while another manager's disk is full: %v", err)
		}
		if err := errors.Join(stopB(), stopA()); err != nil {
			t.Error(err)
		}
	})
}
