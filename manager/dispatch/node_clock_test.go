package dispatch

import (
	"context"
	"testing"
	"time"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestTheStatusShowsAWrongNodeClock(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	heartbeat := func(ahead time.Duration) time.Duration {
		r := heartbeatOf(1, 1)
		r.clockAhead, r.clockBy = ahead, nodeN(9)
		l.handle(r, epoch)
		return time.Duration(l.nodes[nodeN(1)].status.GetClockAhead())
	}
	news := func() bool { return len(l.takeChanges()) > 0 }
	heartbeat(0)
	news()
	for _, step := range []struct {
		ahead, want time.Duration
		news        bool
	}{
		{ahead: 4 * time.Second},
		{ahead: -3 * time.Hour, want: -3 * time.Hour, news: true},
		{ahead: -3*time.Hour - time.Minute, want: -3 * time.Hour}, // too small a change to write
		{ahead: -4 * time.Hour, want: -4 * time.Hour, news: true},
		{ahead: 10 * time.Second, want: 10 * time.Second, news: true},
		{ahead: 12 * time.Second, want: 10 * time.Second},
		{ahead: time.Second, news: true},
	} {
		changed := false
		for range maxClocks {
			heartbeat(step.ahead)
			changed = news() || changed
		}
		if got := heartbeat(step.ahead); got != step.want || changed != step.news {
			t.Errorf("%v ahead: stored %v, want %v and a change: %v", step.ahead, got, step.want, step.news)
		}
	}
	for range maxClocks {
		heartbeat(-time.Hour)
	}
	by := l.nodes[nodeN(1)].status.GetClockBy()
	end := heartbeatOf(1, 1)
	end.ended = true
	l.handle(end, epoch)
	if s := l.nodes[nodeN(1)].status; s.GetClockAhead() != -int64(time.Hour) || string(by) != string(nodeN(9).Bytes()) {
		t.Errorf("status after the session ended %v, want the same clock difference", s)
	}
}

// TestADelayedHeartbeatIsNotAClockDifference checks that the delay of a queued heartbeat does
// not count as a clock difference.
func TestADelayedHeartbeatIsNotAClockDifference(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	for _, late := range []time.Duration{0, 0, 10 * time.Second, 8 * time.Second, 6 * time.Second, 4 * time.Second, 2 * time.Second, 0} {
		r := heartbeatOf(1, 1)
		r.clockAhead, r.clockBy = -late, nodeN(9)
		l.handle(r, epoch)
		if off := l.nodes[nodeN(1)].status.GetClockAhead(); off != 0 {
			t.Errorf("after a heartbeat that was %v late the clock difference = %v, want 0", late, time.Duration(off))
		}
	}
}

// TestDesiredStateReportsAWrongNodeClock checks that a node receives the difference through
// its session with any manager.
func TestDesiredStateReportsAWrongNodeClock(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, _ *replica, _, follower *manager) {
		req := opening(1)
		req.Clock = time.Now().Add(-3 * time.Hour).UnixNano()
		a := follower.open(ctx, t, 1, req)
		state := a.until("a desired state that names the clock", func(m *dispatchv1.SessionResponse) bool { return m.GetDesired().GetClockAhead() != 0 }).GetDesired()
		ahead := time.Duration(state.GetClockAhead())
		if (ahead+3*time.Hour).Abs() > time.Second || string(state.GetClockBy()) != string(nodeN(2).Bytes()) {
			t.Errorf("clock difference = %v, measured by %x; want -3h by the leader", ahead, state.GetClockBy())
		}
	})
}
