package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"time"

	tasksapi "github.com/containerd/containerd/api/services/tasks/v1"
	taskapi "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/defaults"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/skep-project/skep/internal/wait"
)

// callTimeout limits each call to containerd, except those in unboundedCalls, and launchTimeout those in launchCalls. A
// call without an answer in that time fails as unavailable.
const callTimeout, launchTimeout = 30 * time.Second, 2 * time.Minute

// launchCalls create and start processes. On an overloaded host they take long, and containerd kills runc at their end,
// so that all its work is lost.
var launchCalls = map[string]bool{
	"/containerd.services.tasks.v1.Tasks/Create": true,
	"/containerd.services.tasks.v1.Tasks/Start":  true,
}

// endingCalls stop containers and store their state. Each of them has its own slots.
var endingCalls = []string{
	"/containerd.services.containers.v1.Containers/Update",
	"/containerd.services.tasks.v1.Tasks/Kill",
	"/containerd.services.tasks.v1.Tasks/Delete",
}

// unboundedCalls are the calls without a time limit: the wait for a container's end, and those
// that copy files.
var unboundedCalls = map[string]bool{
	"/containerd.services.tasks.v1.Tasks/Wait":             true,
	"/containerd.services.diff.v1.Diff/Apply":              true,
	"/containerd.services.snapshots.v1.Snapshots/Prepare":  true,
	"/containerd.services.snapshots.v1.Snapshots/View":     true,
	"/containerd.services.snapshots.v1.Snapshots/Commit":   true,
	"/containerd.services.snapshots.v1.Snapshots/Remove":   true,
	"/containerd.services.containers.v1.Containers/Delete": true,
	"/containerd.services.leases.v1.Leases/Delete":         true,
	"/containerd.services.images.v1.Images/Delete":         true,
}

// errCallTimeout is the cause of a context that withCallTimeout ended.
var errCallTimeout = errors.New("no answer in time")

// writeBuffer lets a part of a layer reach containerd with one system call.
const writeBuffer = 256 << 10

// dial returns a connection that is restored within a second after containerd is back.
func dial(address string) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithAuthority("localhost"),
		grpc.WithContextDialer(dialSocket),
		grpc.WithWriteBufferSize(writeBuffer),
		grpc.WithChainUnaryInterceptor(limitEndingCalls(), withCallTimeout, withSilentShims),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: 2 * time.Second,
		}),
		grpc.WithDefaultCallOptions(
			grpc.MaxCallRecvMsgSize(defaults.DefaultMaxRecvMsgSize),
			grpc.MaxCallSendMsgSize(defaults.DefaultMaxSendMsgSize)))
}

// socketBackoff has the pauses between two checks for a missing socket.
var socketBackoff = wait.Backoff{First: 10 * time.Millisecond, Max: time.Second}

// dialSocket waits for the socket until ctx ends, because containerd is often started at
// the same time as the daemon. The pauses between its checks grow up to a second. The
// default dialer of containerd's client checks a hundred times a second.
func dialSocket(ctx context.Context, path string) (net.Conn, error) {
	var d net.Dialer
	for pause := socketBackoff.First; ; pause = socketBackoff.Next(pause) {
		conn, err := d.DialContext(ctx, "unix", path)
		if !errors.Is(err, fs.ErrNotExist) {
			return conn, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(pause):
		}
	}
}

// limitEndingCalls limits how many of endingCalls are sent at the same time. The time limit of a call begins when it is sent.
func limitEndingCalls() grpc.UnaryClientInterceptor {
	limits := make(map[string]slots, len(endingCalls))
	for _, method := range endingCalls {
		limits[method] = newSlots()
	}
	return func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		call := func() error { return invoke(ctx, method, req, reply, cc, opts...) }
		if limit := limits[method]; limit != nil {
			return limit.do(ctx, call)
		}
		return call()
	}
}

// withCallTimeout limits the time of a call, in case containerd hangs.
func withCallTimeout(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if unboundedCalls[method] {
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	limit := callTimeout
	if launchCalls[method] {
		limit = launchTimeout
	}
	ctx, stop := context.WithTimeoutCause(ctx, limit, errCallTimeout)
	defer stop()
	err := invoke(ctx, method, req, reply, cc, opts...)
	if err != nil && errors.Is(context.Cause(ctx), errCallTimeout) {
		return grpcstatus.Error(codes.Unavailable, fmt.Sprintf("no answer to %s within %v", method, limit))
	}
	return err
}

var errSilentShim = grpcstatus.Error(codes.Unavailable, "the shim of the container does not answer")

// withSilentShims makes the question for the state of a process fail as unavailable if its shim has not answered containerd within
// 2 s. containerd 2 reports that as a timeout, which looks like the caller's. containerd 1 reports an unknown status and the pid 0.
func withSilentShims(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := invoke(ctx, method, req, reply, cc, opts...)
	state, isState := reply.(*tasksapi.GetResponse)
	if !isState || ctx.Err() != nil {
		return err
	}
	if grpcstatus.Code(err) == codes.DeadlineExceeded || err == nil && state.GetProcess().GetStatus() == taskapi.Status_UNKNOWN {
		return errSilentShim
	}
	return err
}

// Listener returns the id of the process that listens on the unix socket at the address, or 0 if no process does.
func Listener(address string) int {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0
	}
	defer unix.Close(fd) //nolint:errcheck // nothing was written
	if err := unix.Connect(fd, &unix.SockaddrUnix{Name: address}); err != nil {
		return 0
	}
	cred, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return 0
	}
	return int(cred.Pid)
}
