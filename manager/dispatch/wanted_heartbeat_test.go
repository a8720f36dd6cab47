package dispatch

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestTheLeaderGetsAHeartbeatAtOnceThroughTheManagerWithTheSession(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, _ *replica, leader, follower *manager) {
		began := time.Now()
		a := follower.open(ctx, t, 1, opening(1))
		a.until("a confirmed heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
		if !leader.HeardSince(nodeN(1), began) || follower.HeardSince(nodeN(1), began) || leader.HeardSince(nodeN(99), began) {
			t.Error("want only the leader to know the first heartbeat, and only of its node")
		}

		time.Sleep(time.Second)
		decided := time.Now()
		a.sendAndWait(&dispatchv1.SessionRequest{Conditions: &dispatchv1.NodeConditions{}})
		if leader.HeardSince(nodeN(1), decided) {
			t.Error("a heartbeat from before the decision counts")
		}
		asked := time.Now()
		a.until("the request", (*dispatchv1.SessionResponse).GetWantsHeartbeat)
		if err := a.Send(&dispatchv1.SessionRequest{Heartbeat: 2}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if signals := len(leader.Heard()); signals != 1 || !leader.HeardSince(nodeN(1), decided) || time.Since(asked) > 0 {
			t.Errorf("%d signals after %v, want one at once, and the heartbeat to count", signals, time.Since(asked))
		}
	})
}
