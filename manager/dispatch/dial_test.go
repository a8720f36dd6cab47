package dispatch

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestARequestForAStreamReachesTheNodeThroughTheManagerWithItsSession(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, follower *manager) {
		a := follower.open(ctx, t, 1, opening(1))
		a.until("a confirmed heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
		req := &dispatchv1.DialRequest{Stream: nodeN(90).Bytes(), Node: nodeN(1).Bytes(), Manager: nodeN(2).Bytes()}
		if leader.SendDial(req) {
			t.Error("the leader sends the request through a session that it does not have")
		}
		if err := follower.ForwardDial(req); !errdefs.IsUnavailable(err) {
			t.Errorf("a follower forwards the request: %v, want Unavailable", err)
		}
		if err := leader.ForwardDial(req); err != nil {
			t.Fatal(err)
		}
		arrived := func(m *dispatchv1.SessionResponse) bool {
			return len(m.GetDials()) == 1 && proto.Equal(m.GetDials()[0], req)
		}
		a.until("the forwarded request", arrived)
		if !follower.SendDial(req) {
			t.Error("the manager with the session does not send the request")
		}
		a.until("the request of its own manager", arrived)

		a.drop()
		synctest.Wait()
		if err := leader.ForwardDial(req); !errdefs.IsUnavailable(err) || follower.SendDial(req) {
			t.Errorf("request after the end of the session: %v, want Unavailable", err)
		}
	})
}
