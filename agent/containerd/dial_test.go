package containerd

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	tasksapi "github.com/containerd/containerd/api/services/tasks/v1"
	taskapi "github.com/containerd/containerd/api/types/task"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"
)

// TestDialWaitsForSocket checks that a call waits for a containerd that
// starts at the same time.
func TestDialWaitsForSocket(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "c.sock")
	ctx, stop := context.WithCancel(t.Context())
	type dialled struct {
		conn net.Conn
		err  error
	}
	done := make(chan dialled)
	dial := func() {
		conn, err := dialSocket(ctx, path)
		done <- dialled{conn, err}
	}
	go dial()
	lis, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", path+".new")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil { // a socket refuses connections between bind and listen
		t.Fatal(err)
	}
	got := <-done
	if got.err != nil {
		t.Fatalf("dial: %v", got.err)
	}
	if err := errors.Join(got.conn.Close(), lis.Close(), os.Remove(path)); err != nil {
		t.Error(err)
	}
	go dial()
	stop()
	if got := <-done; got.err == nil {
		t.Error("dialSocket of a missing socket returned no error")
	}
}

func TestASilentShimIsUnavailableInBothVersionsOfContainerd(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		status    taskapi.Status
		err, want codes.Code
	}{
		"containerd 1":      {status: taskapi.Status_UNKNOWN, want: codes.Unavailable},
		"containerd 2":      {err: codes.DeadlineExceeded, want: codes.Unavailable},
		"an ended process":  {status: taskapi.Status_STOPPED},
		"a missing process": {err: codes.NotFound, want: codes.NotFound},
	} {
		reply := &tasksapi.GetResponse{Process: &taskapi.Process{Status: tt.status}}
		containerd := func(context.Context, string, any, any, *grpc.ClientConn, ...grpc.CallOption) error {
			return grpcstatus.Error(tt.err, name)
		}
		if err := withSilentShims(t.Context(), "", nil, reply, nil, containerd); grpcstatus.Code(err) != tt.want {
			t.Errorf("%s: got %v, want %v", name, err, tt.want)
		}
	}
}

// TestManyContainersStopWithoutATimeout uses a containerd that needs a quarter of a second for each concurrent call.
func TestManyContainersStopWithoutATimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limited, running := limitEndingCalls(), atomic.Int64{}
		containerd := func(ctx context.Context, _ string, _, _ any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
			running.Add(1)
			defer running.Add(-1)
			time.Sleep(time.Millisecond) // virtual time, in which all calls are sent
			select {
			case <-time.After(time.Duration(running.Load()) * time.Second / 4):
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		failed := make(chan error, 200)
		for range cap(failed) {
			go func() {
				failed <- limited(t.Context(), endingCalls[0], nil, nil, nil, func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, opts ...grpc.CallOption) error {
					return withCallTimeout(ctx, method, req, reply, cc, containerd, opts...)
				})
			}()
		}
		for range cap(failed) {
			if err := <-failed; err != nil {
				t.Fatal(err)
			}
		}
	})
}
