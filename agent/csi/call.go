package csi

import (
	"context"
	"errors"
	"net"
	"path"
	"strings"
	"sync/atomic"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/csicall"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// maxAnswer limits a plugin's response, and its headers with the message of an error, in bytes. A larger one fails the call.
const maxAnswer = 256 << 10

// invoke calls the plugin of a task on a new connection. An error without a gRPC status means that nothing was sent.
func (m *Manager) invoke(ctx context.Context, task id.ID, method string, request, response proto.Message) error {
	ctx, stop := context.WithTimeout(ctx, csicall.Timeout)
	defer stop()
	socket, err := m.cfg.Dial(ctx, task)
	if err != nil {
		return err
	}
	defer socket.Close()
	var used atomic.Bool
	conn, err := grpc.NewClient("passthrough:///localhost",
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithMaxHeaderListSize(maxAnswer),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			if used.Swap(true) {
				return nil, errors.New("the plugin has closed its socket")
			}
			return socket, nil
		}))
	if err != nil {
		return err
	}
	defer conn.Close()
	return conn.Invoke(ctx, method, request, response, grpc.MaxCallRecvMsgSize(maxAnswer))
}

// A callError is a failed call, without the secrets that the plugin's message may contain.
type callError struct {
	code codes.Code
	text string
}

func (e callError) Error() string { return e.text }

// codeOf returns the code of a failed call, and OK for all other results.
func codeOf(err error) codes.Code {
	var failed callError
	errors.As(err, &failed)
	return failed.code
}

// call is invoke with an error that may be reported and logged.
func (m *Manager) call(ctx context.Context, task id.ID, method string, request, response proto.Message, secrets ...string) error {
	err := m.invoke(ctx, task, method, request, response)
	if err == nil {
		return nil
	}
	return callError{status.Code(err), csicall.Fault(path.Base(method), err, secrets)}
}

// leaderMethod matches the methods that the leader may call. The agent alone calls those of the Node service.
var leaderMethod = lazy.Regexp(`^/csi\.v1\.(Identity|Controller)/[A-Za-z]{1,64}$`)

// CallDriver passes a call of the leader to the controller plugin that a task of this node declares.
func (m *Manager) CallDriver(ctx context.Context, req *dispatchv1.CallDriverRequest) (*dispatchv1.CallDriverResponse, error) {
	refuse := func(kind error, format string, arg any) error {
		return rpc.Errorf(kind, "call driver %.70q: "+format, req.GetDriver(), arg)
	}
	if !leaderMethod().MatchString(req.GetMethod()) {
		return nil, refuse(errdefs.ErrInvalidArgument, "%.100q is no method of CSI's Identity or Controller service", req.GetMethod())
	}
	task := id.Of(req.GetTask())
	var t exec.CSITask
	m.locked(func() { t = m.tasks[task] })
	if t.Controller == "" || t.Controller != req.GetDriver() || t.Ended {
		return nil, refuse(errdefs.ErrFailedPrecondition, "task %s does not run its controller plugin on this node", task.Short())
	}
	var request, response emptypb.Empty // they keep all fields as unknown ones
	request.ProtoReflect().SetUnknown(req.GetRequest())
	err := m.invoke(ctx, task, req.GetMethod(), &request, &response)
	answer, sent := status.FromError(err)
	if !sent {
		return nil, refuse(errdefs.ErrUnavailable, "%v", err)
	}
	return &dispatchv1.CallDriverResponse{
		Code: uint32(answer.Code()), Message: strings.ToValidUTF8(answer.Message(), ""), Response: response.ProtoReflect().GetUnknown(),
	}, nil
}
