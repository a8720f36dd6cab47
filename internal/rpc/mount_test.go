package rpc

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A startingNode has a server whose manager starts.
type startingNode struct {
	*Server
	isWorker, isLocked atomic.Bool
}

// newStartingNode returns the node and a client on one of its sockets. It needs no network, so it works in virtual time.
func newStartingNode(t *testing.T) (*startingNode, controlv1.ControlClient) {
	t.Helper()
	n := &startingNode{}
	var err error
	n.Server, err = NewServer(Config{
		Log: slog.New(slog.DiscardHandler), Starting: func() bool { return !n.isWorker.Load() },
		Unavailable: func() error {
			if n.isLocked.Load() {
				return Errorf(errdefs.ErrFailedPrecondition, "this node is locked")
			}
			return nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	n.Offer(&controlv1.Control_ServiceDesc)
	cc, l, err := RoleSocket("/run/docker.sock", viewer)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- n.ServeUnix(l) }()
	t.Cleanup(func() {
		_ = cc.Close() // its calls have ended
		n.Stop(context.Background())
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return n, controlv1.NewControlClient(cc)
}

func TestACallOnASocketWaitsWhileTheManagerStarts(t *testing.T) {
	t.Parallel()
	calls := map[string]func(context.Context, controlv1.ControlClient) error{
		"call": func(ctx context.Context, api controlv1.ControlClient) error {
			_, err := api.ListNodes(ctx, &controlv1.ListNodesRequest{})
			return err
		},
		"stream": func(ctx context.Context, api controlv1.ControlClient) error {
			watch, err := api.WatchService(ctx, &controlv1.WatchServiceRequest{})
			if err == nil {
				_, err = watch.Recv()
			}
			return err
		},
	}
	isRetried := func(err error) bool { return errdefs.IsUnavailable(err) && RefusalOf(err).GetNotManager() == nil }
	const change = time.Second + electionPoll/2
	for _, tt := range []struct {
		name   string
		change func(*startingNode)
		want   func(error) bool
		after  time.Duration
	}{
		{"it runs", func(n *startingNode) {
			n.SetManager(nil, singleLeader{})
			n.Mount(&controlv1.Control_ServiceDesc, controlv1.UnimplementedControlServer{})
		}, errdefs.IsNotImplemented, change},
		{"it takes too long", func(*startingNode) {}, isRetried, startWait},
		{"the daemon stops", func(n *startingNode) { n.Stop(context.Background()) }, isRetried, change},
		{"the node is locked", func(n *startingNode) { n.isLocked.Store(true) }, errdefs.IsFailedPrecondition, change},
		{"the node is demoted", func(n *startingNode) { n.isWorker.Store(true) }, func(err error) bool { return RefusalOf(err).GetNotManager() != nil }, change},
	} {
		for kind, call := range calls {
			t.Run(tt.name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					n, api := newStartingNode(t)
					time.AfterFunc(change, func() { tt.change(n) })
					began := time.Now()
					err := call(t.Context(), api)
					if took := time.Since(began); !tt.want(err) || took < tt.after || took > tt.after+electionPoll {
						t.Errorf("answer after %v, want it after %v: %v", took, tt.after, err)
					}
				})
			})
		}
	}
}
