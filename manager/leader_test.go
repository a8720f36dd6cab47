package manager

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLeaderContextEndsWhenLeaderChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var c leaderContext
		before, stop := c.withLeader(t.Context())
		defer stop()
		c.setLeader(t.Context(), 1)
		first, stop := c.withLeader(t.Context())
		defer stop()
		c.setLeader(t.Context(), 1)
		if synctest.Wait(); first.Err() != nil {
			t.Error("the call ended without a change of leader")
		}
		c.setLeader(t.Context(), 0)
		second, stop := c.withLeader(t.Context())
		defer stop()
		if synctest.Wait(); first.Err() == nil || second.Err() != nil || before.Err() != nil {
			t.Errorf("after the loss of the leader: call to the leader %v, call before it %v, call after it %v; want only the first canceled",
				first.Err(), before.Err(), second.Err())
		}
		c.setLeader(t.Context(), 2)
		if synctest.Wait(); second.Err() == nil {
			t.Error("the call without a leader did not end when a leader was elected")
		}
	})
}

func TestTheTimeWithoutALeaderCountsFromTheLossOfTheLastOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c leaderContext
		for _, step := range []struct {
			leader uint64
			want   time.Duration
		}{{0, 0}, {1, 0}, {0, time.Minute}, {2, time.Minute}, {3, 0}} {
			c.setLeader(t.Context(), step.leader)
			time.Sleep(time.Minute)
			if got := c.timeWithoutLeader(); got != step.want {
				t.Errorf("with the leader %d: got %v, want %v", step.leader, got, step.want)
			}
		}
	})
}
