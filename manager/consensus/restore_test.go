package consensus

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestASnapshotIsRestoredAlthoughNewerOnesHaveDisplacedItMeanwhile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := &testMachine{}
		peers, first, second := twoMembers(t, m)
		leader, follower := mustOpen(t, first), mustOpen(t, second)
		running(t, leader)
		stop := running(t, follower)
		untilLeader(t, leader)
		if err := leader.ChangeMembership(t.Context(), Change{Kind: AddLearner, RaftID: second.RaftID}, []byte("learner")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		applying := make(chan struct{})
		go func() { // holds the apply goroutine
			_ = follower.ReplaceState(t.Context(), func(context.Context, uint64) (*Replacement, error) {
				<-applying
				return nil, errors.New("no other state")
			})
		}()
		for range 3 {
			peers.mu.Lock()
			delete(peers.runners, second.RaftID)
			peers.mu.Unlock()
			propose(t, leader, 3)
			if err := leader.RewriteLog(t.Context(), first.Ring.Active()); err != nil { // the follower then needs a snapshot
				t.Error(err)
			}
			peers.mu.Lock()
			peers.runners[second.RaftID] = follower
			peers.mu.Unlock()
			time.Sleep(5 * time.Second)
		}
		if err := follower.disk.Load().Release(0); err != nil {
			t.Error(err)
		}
		close(applying)
		time.Sleep(time.Second)
		if err := stop(); err != nil || m.len() != 10 {
			t.Errorf("the follower has %d transactions and ends with %v, want 10 and no error", m.len(), err)
		}
	})
}
