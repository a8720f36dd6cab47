package rpc

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// laggingReplica is a replica that knows a manager only after a barrier; err is the barrier's
// error.
type laggingReplica struct {
	singleLeader
	Authorizer
	caught bool
	err    error
}

func (r *laggingReplica) Barrier(context.Context) error {
	r.caught = r.err == nil
	return r.err
}

func (r *laggingReplica) Node(context.Context, Proof) (modelv1.Role, error) {
	if r.caught {
		return modelv1.Role_ROLE_MANAGER, nil
	}
	return modelv1.Role_ROLE_WORKER, nil
}

// TestLaggingReplicaAcceptsForwardingManager checks that a replica that has just started
// refuses a forwarding manager only after a barrier.
func TestLaggingReplicaAcceptsForwardingManager(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		err  error
		role modelv1.Role
		kind func(error) bool
	}{
		{nil, modelv1.Role_ROLE_MANAGER, func(err error) bool { return err == nil }},
		{errors.New("no leader"), 0, errdefs.IsUnavailable},
	} {
		r := &laggingReplica{err: tt.err}
		c := &call{managerSide: &managerSide{authorizer: r, leader: r}}
		if role, err := c.forwarderRole(t.Context(), Proof{}); role != tt.role || !tt.kind(err) {
			t.Errorf("with barrier error %v: got role %v, error %v", tt.err, role, err)
		}
	}
}

// TestForwardToStoppingManagerIsRetryable checks that a call forwarded to a stopping
// manager gets a retryable error.
func TestForwardToStoppingManagerIsRetryable(t *testing.T) {
	t.Parallel()
	ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs(requestHeaders[headerForwarded], "1"))
	for _, tt := range []struct {
		caller Kind
		kind   func(error) bool
	}{{Node, errdefs.IsUnavailable}, {User, errdefs.IsPermissionDenied}, {Anyone, errdefs.IsPermissionDenied}} {
		c := &call{caller: Caller{Kind: tt.caller}, managerSide: &managerSide{}, method: &method{policy: &rpcv1.Policy{Leader: true}}}
		if err := (&Server{}).forwardedCaller(ctx, c); !tt.kind(err) {
			t.Errorf("forwarded by a caller of kind %v: got %v", tt.caller, err)
		}
	}
}

// vanishingLeader is another manager that receives one call and is then lost. Afterwards there is no
// leader.
type vanishingLeader struct {
	controlv1.UnimplementedControlServer
	singleLeader
	cc       *grpc.ClientConn
	received chan struct{} // closed when the call has arrived
}

func (l *vanishingLeader) IsLeader() bool { return false }

func (l *vanishingLeader) Conn(ctx context.Context) (*grpc.ClientConn, error) {
	select {
	case <-l.received:
		return l.singleLeader.Conn(ctx)
	default:
		return l.cc, nil
	}
}

func (l *vanishingLeader) WithLeader(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := context.WithCancel(ctx)
	go func() {
		select {
		case <-l.received:
			stop()
		case <-ctx.Done():
		}
	}()
	return ctx, stop
}

func (l *vanishingLeader) RemoveNode(ctx context.Context, _ *controlv1.RemoveNodeRequest) (*controlv1.RemoveNodeResponse, error) {
	close(l.received)
	<-ctx.Done()
	return nil, ctx.Err()
}

// TestCallThatALostLeaderReceivedHasAnUnknownResult checks that a manager does not report that nothing was done:
// the leader may still execute the call.
func TestCallThatALostLeaderReceivedHasAnUnknownResult(t *testing.T) {
	t.Parallel()
	l := &vanishingLeader{received: make(chan struct{})}
	path := filepath.Join(t.TempDir(), "leader")
	lis, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	remote := grpc.NewServer()
	controlv1.RegisterControlServer(remote, l)
	go remote.Serve(lis)
	t.Cleanup(remote.Stop)
	if l.cc, err = DialUnix(path); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.cc.Close() })

	s, cc := socket(t, Config{ElectionWait: 100 * time.Millisecond}, func(context.Context) error { return nil })
	s.SetManager(nil, l)
	s.Mount(&controlv1.Control_ServiceDesc, l)
	for _, tt := range []struct {
		call    string
		unknown bool
	}{{"received by the leader", true}, {"made without a leader", false}} {
		_, err := controlv1.NewControlClient(cc).RemoveNode(t.Context(), &controlv1.RemoveNodeRequest{})
		if r := RefusalOf(err); (r.GetUnknown() != nil) != tt.unknown || (r.GetNoQuorum() != nil) == tt.unknown {
			t.Errorf("call %s: got %v (%v), want an unknown result: %v", tt.call, err, r, tt.unknown)
		}
	}
}
