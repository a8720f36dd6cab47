package rpc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

func TestEveryMethodHasPolicy(t *testing.T) {
	t.Parallel()
	for _, desc := range []*grpc.ServiceDesc{
		&cav1.Authority_ServiceDesc, &controlv1.Control_ServiceDesc, &dispatchv1.Dispatch_ServiceDesc, &dispatchv1.Streams_ServiceDesc,
		&localv1.Local_ServiceDesc, &raftv1.Raft_ServiceDesc, &raftv1.Members_ServiceDesc, &raftv1.Replicas_ServiceDesc, &workloadv1.Workloads_ServiceDesc,
	} {
		methods, err := policies(desc)
		if err != nil {
			t.Error(err)
		}
		if len(methods) != len(desc.Methods)+len(desc.Streams) {
			t.Errorf("%s: %d policies for %d methods", desc.ServiceName, len(methods), len(desc.Methods)+len(desc.Streams))
		}
	}
}

func TestAServiceWithoutPolicyIsNotServed(t *testing.T) {
	t.Parallel()
	s, err := NewServer(Config{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	healthv1.RegisterHealthServer(s, healthv1.UnimplementedHealthServer{})
	if err := s.Check(); err == nil || !strings.Contains(err.Error(), "/grpc.health.v1.Health/Check: it has no policy") {
		t.Errorf("Check returned %v, want the method without a policy", err)
	}
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.ServeUnix(l); err == nil {
		t.Error("ServeUnix accepted a service without a policy")
	}
}

func TestErrorStatusRoundTrip(t *testing.T) {
	t.Parallel()
	for _, kind := range []error{
		errdefs.ErrInvalidArgument, errdefs.ErrNotFound, errdefs.ErrAlreadyExists, errdefs.ErrPermissionDenied,
		errdefs.ErrResourceExhausted, errdefs.ErrFailedPrecondition, errdefs.ErrAborted, errdefs.ErrOutOfRange,
		errdefs.ErrNotImplemented, errdefs.ErrInternal, errdefs.ErrUnavailable, errdefs.ErrDataLoss,
		errdefs.ErrUnauthenticated, context.DeadlineExceeded, context.Canceled,
	} {
		sent := fmt.Errorf("place task t1: node n1: %w", kind)
		got := fromStatus(toStatus(sent))
		if !errors.Is(got, kind) || got.Error() != sent.Error() {
			t.Errorf("sent %v, got %v (same kind: %v)", sent, got, errors.Is(got, kind))
		}
		got = fromStatus(toStatus(fmt.Errorf("outer: %w", Refuse(Errorf(kind, "short text"), "do this", &rpcv1.Behind{Applied: 9}))))
		if got.Error() != "outer: short text" || HintOf(got) != "do this" || RefusalOf(got).GetBehind().GetApplied() != 9 || !errors.Is(got, kind) {
			t.Errorf("kind %v with a refusal: got %v, hint %q", kind, got, HintOf(got))
		}
	}
	if got := fromStatus(toStatus(fmt.Errorf("x: %w", errdefs.ErrConflict))); !errdefs.IsAborted(got) {
		t.Errorf("conflict: got %v, want aborted", got)
	}
	if status.Code(toStatus(errors.New("plain"))) != codes.Unknown || toStatus(nil) != nil || fromStatus(nil) != nil {
		t.Error("an error without a kind, or nil, was changed")
	}
}

func TestFreshnessRoundTrip(t *testing.T) {
	t.Parallel()
	want := Freshness{Stale: true, Applied: 7, InContact: true, Silence: 3 * time.Second, Removed: true}
	if got, ok := FreshnessOf(want.header()); !ok || got != want {
		t.Errorf("%+v parsed as %+v, %v", want, got, ok)
	}
	if _, ok := FreshnessOf(metadata.Pairs(mdFresh, "nonsense")); ok {
		t.Error("an invalid header was accepted")
	}
}

func TestCallerKey(t *testing.T) {
	t.Parallel()
	n := id.New()
	for want, c := range map[string]Caller{
		"node:" + n.String(): {Kind: Node, Node: n},
		"user:uid:0":         {Kind: User, User: "uid:0", SocketNode: n},
		"user:alice":         {Kind: User, User: "alice", UserIdentity: ca.UserIdentity{User: n}},
		"anyone":             {},
	} {
		if c.Key() != want {
			t.Errorf("key of %+v is %q, want %q", c, c.Key(), want)
		}
	}
}

func FuzzCallerHeader(f *testing.F) {
	f.Add(`{"kind":1,"node":"0000000000000000000000000","key":"AA=="}`)
	f.Add(`{"kind":2,"user":"uid:0"}`)
	f.Add(`{"kind":2,"user":"alice","person":"0000000000000000000000001","key":"AA=="}`)
	f.Add(`{"kind":7}`)
	f.Add(`[`)
	f.Fuzz(func(t *testing.T, text string) {
		c, _, err := parseCallerHeader(text)
		if err == nil && (c.Local || !c.ForwardedBy.IsZero()) {
			t.Errorf("%q parsed as a caller with local or forwarding fields: %+v", text, c)
		}
	})
}

// local is a Local service whose Info calls a function.
type local struct {
	localv1.UnimplementedLocalServer
	info func(ctx context.Context) error
}

func (l local) Info(ctx context.Context, _ *localv1.InfoRequest) (*localv1.InfoResponse, error) {
	return &localv1.InfoResponse{}, l.info(ctx)
}

// socket serves impl on a unix socket and returns the server and a connection.
func socket(t *testing.T, cfg Config, info func(context.Context) error) (*Server, *grpc.ClientConn) {
	t.Helper()
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	s, err := NewServer(cfg)
	if err != nil {
		t.Fatal(err)
	}
	s.Offer(&controlv1.Control_ServiceDesc)
	localv1.RegisterLocalServer(s, local{info: info})
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.ServeUnix(l) }()
	t.Cleanup(func() {
		ctx, stop := context.WithTimeout(context.Background(), 5*time.Second)
		defer stop()
		s.Stop(ctx)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	cc, err := DialUnix(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cc.Close() })
	return s, cc
}

func TestUnixSocketIdentifiesUser(t *testing.T) {
	t.Parallel()
	var got Caller
	var bound bool
	_, cc := socket(t, Config{}, func(ctx context.Context) error {
		got, _ = FromContext(ctx)
		_, bound = ctx.Deadline()
		return nil
	})
	if _, err := localv1.NewLocalClient(cc).Info(t.Context(), &localv1.InfoRequest{}); err != nil {
		t.Fatal(err)
	}
	if got.Kind != User || !got.Local || got.User != fmt.Sprintf("uid:%d", os.Geteuid()) {
		t.Errorf("the caller is %+v", got)
	}
	if !bound {
		t.Error("the call has no deadline")
	}
}

func TestPanicFailsOnlyItsCall(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	_, cc := socket(t, Config{Log: slog.New(slog.NewTextHandler(&log, nil))}, func(context.Context) error { panic("boom 4711") })
	_, err := localv1.NewLocalClient(cc).Info(t.Context(), &localv1.InfoRequest{})
	if !errdefs.IsInternal(err) || strings.Contains(err.Error(), "4711") {
		t.Errorf("the client got %v, want an internal error without the panic text", err)
	}
	if _, err = localv1.NewLocalClient(cc).Info(t.Context(), &localv1.InfoRequest{}); !errdefs.IsInternal(err) {
		t.Errorf("the next request: %v", err)
	}
	if !strings.Contains(log.String(), "boom 4711") {
		t.Errorf("log is %q, want the panic text", log.String())
	}
}

func TestInvariantPanicIsRepeated(t *testing.T) {
	t.Parallel()
	s, err := NewServer(Config{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if recover() == nil {
			t.Error("the panic of a violated invariant was recovered")
		}
	}()
	_ = s.handlePanic("invariant: applied 3 after 5", "/x/Y", nil)
}

func TestUnmountedServiceReturnsNotManager(t *testing.T) {
	t.Parallel()
	s, cc := socket(t, Config{Managers: func() []string { return []string{"10.0.0.1:2377"} }}, func(context.Context) error { return nil })
	api := controlv1.NewControlClient(cc)
	_, err := api.RemoveNode(t.Context(), &controlv1.RemoveNodeRequest{})
	if err == nil || err.Error() != "this node is not a manager" || !errdefs.IsFailedPrecondition(err) ||
		HintOf(err) != "run the command on a manager (addresses: 10.0.0.1:2377)" || len(RefusalOf(err).GetNotManager().GetAddresses()) != 1 {
		t.Errorf("a call: %v, hint %q", err, HintOf(err))
	}
	watch, err := api.WatchService(t.Context(), &controlv1.WatchServiceRequest{})
	if err == nil {
		_, err = watch.Recv()
	}
	if RefusalOf(err).GetNotManager() == nil {
		t.Errorf("a stream: %v", err)
	}
	// The node becomes a manager, and the same socket serves its calls.
	s.SetManager(nil, singleLeader{})
	s.Mount(&controlv1.Control_ServiceDesc, controlv1.UnimplementedControlServer{})
	if _, err := api.RemoveNode(t.Context(), &controlv1.RemoveNodeRequest{}); !errdefs.IsNotImplemented(err) {
		t.Errorf("once mounted: %v, want the implementation's own answer", err)
	}
	s.Mount(&controlv1.Control_ServiceDesc, nil)
	if _, err := api.RemoveNode(t.Context(), &controlv1.RemoveNodeRequest{}); RefusalOf(err).GetNotManager() == nil {
		t.Errorf("once unmounted: %v", err)
	}
}

// failingControl returns the same error for every call.
type failingControl struct {
	controlv1.UnimplementedControlServer
	err error
}

func (c failingControl) RemoveNode(context.Context, *controlv1.RemoveNodeRequest) (*controlv1.RemoveNodeResponse, error) {
	return nil, c.err
}

// TestUnknownResultIsReported checks that an error without a kind reaches the client as
// an unknown result, which it can retry.
func TestUnknownResultIsReported(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		err     error
		unknown bool
	}{
		{Errorf(errdefs.ErrUnknown, "whether it was done is not known"), true},
		{errors.New("something else"), false},
	} {
		s, cc := socket(t, Config{}, func(context.Context) error { return nil })
		s.SetManager(nil, singleLeader{})
		s.Mount(&controlv1.Control_ServiceDesc, failingControl{err: tt.err})
		_, err := controlv1.NewControlClient(cc).RemoveNode(t.Context(), &controlv1.RemoveNodeRequest{})
		if got := RefusalOf(err).GetUnknown() != nil; err == nil || got != tt.unknown {
			t.Errorf("%v: got %v, unknown result: %v", tt.err, err, got)
		}
	}
}

// singleLeader is the leader of a single-manager cluster.
type singleLeader struct{}

func (singleLeader) IsLeader() bool { return true }
func (singleLeader) Conn(context.Context) (*grpc.ClientConn, error) {
	return nil, RefuseNoLeader(nil, 1, 1)
}
func (singleLeader) Barrier(context.Context) error { return nil }
func (singleLeader) StaleOK(context.Context) error { return nil }
func (singleLeader) WithLeader(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}
func (singleLeader) Freshness() Freshness { return Freshness{} }

// deposedLeader is the leader until its first call ends. Then it knows no leader.
type deposedLeader struct {
	controlv1.UnimplementedControlServer
	singleLeader
	calls atomic.Int64
}

func (d *deposedLeader) IsLeader() bool { return d.calls.Load() == 0 }

func (d *deposedLeader) RemoveNode(context.Context, *controlv1.RemoveNodeRequest) (*controlv1.RemoveNodeResponse, error) {
	d.calls.Add(1)
	return nil, Errorf(errdefs.ErrUnknown, "whether it was done is not known")
}

func TestUnknownResultIsKeptWithoutLeader(t *testing.T) {
	t.Parallel()
	s, cc := socket(t, Config{ElectionWait: 100 * time.Millisecond}, func(context.Context) error { return nil })
	d := &deposedLeader{}
	s.SetManager(nil, d)
	s.Mount(&controlv1.Control_ServiceDesc, d)
	_, err := controlv1.NewControlClient(cc).RemoveNode(t.Context(), &controlv1.RemoveNodeRequest{})
	if RefusalOf(err).GetUnknown() == nil {
		t.Errorf("got %v (%v), want an unknown result", err, RefusalOf(err))
	}
}

func TestUnixSocketRefusesOtherUsers(t *testing.T) {
	t.Parallel()
	s := &Server{cfg: Config{UID: 1000}}
	for uid, ok := range map[uint32]bool{0: true, 1000: true, 1001: false} {
		c := &call{link: &connInfo{local: true, uid: uid}}
		s.cfg.Credential = &ca.Holder{}
		err := s.identify(t.Context(), c, nil)
		if (err == nil) != ok {
			t.Errorf("uid %d: %v, want ok %v", uid, err, ok)
		}
	}
}
