package control

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A statusStream keeps the messages of a watch.
type statusStream struct {
	grpc.ServerStream
	ctx  context.Context //nolint:containedctx // that of the stream
	sent chan *controlv1.WatchServiceStatusResponse
}

func (s *statusStream) Context() context.Context { return s.ctx }

func (s *statusStream) Send(m *controlv1.WatchServiceStatusResponse) error {
	s.sent <- m
	return nil
}

func TestAWatchSendsEachStatusOnceAndEndsWithoutTheQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		x := w.Create(web())
		stream, ended := &statusStream{ctx: w.Ctx(), sent: make(chan *controlv1.WatchServiceStatusResponse, 10)}, make(chan error, 1)
		go func() {
			ended <- w.WatchServiceStatus(&controlv1.WatchServiceStatusRequest{Services: [][]byte{x.Bytes(), num(99).Bytes()}}, stream)
		}()
		want := func(states ...controlv1.ServiceStatus_State) {
			t.Helper()
			var got []controlv1.ServiceStatus_State
			for w.Pass(3 * time.Second); len(stream.sent) > 0; {
				got = append(got, (<-stream.sent).GetService().GetStatus().GetState())
			}
			if !slices.Equal(got, states) {
				t.Errorf("got the states %v, want %v", got, states)
			}
		}
		want(servicestatus.Progressing, 0) // the second service does not exist
		w.Task(10, x, 1, 1, taskstate.Running)
		want(servicestatus.Converged)
		w.Observe(1, w.Snapshot().Node(num(1)).GetStatus())
		want()
		w.Group.ContactErr.Store(new(rpc.RefuseNoLeader(nil, 2, 1)))
		if err := <-ended; !errdefs.IsUnavailable(err) {
			t.Errorf("the watch ended with %v, want the loss of the quorum", err)
		}
	})
}

func TestAWatchRefusesInvalidAndTooManyServices(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for want, services := range map[string][][]byte{"watch services": {[]byte("web")}, "watch 0 services": nil, "want 1 to 10000": make([][]byte, maxWatchedServices+1)} {
		w.WantRefusal(w.WatchServiceStatus(&controlv1.WatchServiceStatusRequest{Services: services}, nil), errdefs.IsInvalidArgument, want, "")
	}
}
