package access

import (
	"context"
	"errors"
	"io"
	"math"
	"net"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/tcpend"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// dialTimeout limits the wait for a container to accept a connection. Then the forward fails.
	dialTimeout = 10 * time.Second
	// halfOpenPause is how often a forward checks that its container runs, after that has closed its side.
	halfOpenPause = time.Second
)

// Forward carries one connection to a port of a task. It returns nil when both sides have closed. request is a ForwardStart.
func (s *Server) Forward(ctx context.Context, request []byte, stream Stream) error {
	start := &controlv1.ForwardStart{}
	if err := decode(request, start); err != nil {
		return err
	}
	if start.GetPort() == 0 || start.GetPort() > math.MaxUint16 {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "port %d: want 1 to 65535", start.GetPort())
	}
	task, container, err := s.task(start.GetRef())
	if err != nil {
		return err
	}
	limited, stop := context.WithTimeout(ctx, dialTimeout)
	defer stop()
	socket, err := onceStarted(limited, s, task, func() (net.Conn, error) {
		conn, _, err := exec.DialPort(limited, container, uint16(start.GetPort()))
		return conn, err
	})
	if err == nil {
		err = relay(ctx, container, socket, stream)
	}
	return forwardError(err)
}

// forwardError gives an error a kind for which the client does not try other managers.
func forwardError(err error) error {
	switch {
	case err == nil || errdefs.IsInvalidArgument(err):
		return err
	case errors.Is(err, exec.ErrGone):
		return errNotRunning
	case errors.Is(err, exec.ErrNoConnection):
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%v", err), "use the port on which the program listens in its container")
	}
	return rpc.Errorf(errdefs.ErrFailedPrecondition, "connection to the task: %v", err)
}

// relay copies between a socket of the container and the user, and closes the socket.
func relay(ctx context.Context, container exec.Controller, socket net.Conn, stream Stream) error {
	conn, err := tcpend.New(socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := stream.Send(&controlv1.ForwardResponse{Connected: true}); err != nil {
		return err
	}
	in := newInput(func(total uint64) { _ = stream.Send(&controlv1.ForwardResponse{Written: total}) }) // fails if the user is gone
	ctx, cut := context.WithCancelCause(ctx)
	defer cut(nil)
	context.AfterFunc(ctx, func() {
		conn.Close() // first, or the task would take the end of the input for a clean one
		in.close()
	})
	go func() { cut(receiveData(stream, in)) }() // ends with the stream
	written := make(chan error, 1)
	go func() { written <- writeInput(conn, in) }() // ends with ctx
	if err = sendOutput(stream, conn); err == nil {
		err = awaitInput(container, written)
	}
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// receiveData buffers the bytes of the user until the stream ends.
func receiveData(stream Stream, in *input) error {
	for {
		m := &controlv1.ForwardRequest{}
		if err := stream.Recv(m); errors.Is(err, io.EOF) {
			return context.Canceled
		} else if err != nil {
			return err
		}
		if err := in.add(m.GetData()); err != nil {
			return err
		}
		if m.GetClosed() {
			in.close()
		}
	}
}

func writeInput(conn *tcpend.Conn, in *input) error {
	if _, err := io.Copy(conn, in); err != nil {
		return err
	}
	return conn.CloseWrite()
}

func sendOutput(stream Stream, conn *tcpend.Conn) error {
	send := output(func(data []byte) error { return stream.Send(&controlv1.ForwardResponse{Data: data}) })
	if _, err := io.Copy(send, conn); err != nil {
		return err
	}
	return stream.Send(&controlv1.ForwardResponse{Closed: true})
}

// awaitInput waits until the user has closed too, or the container has ended. An idle client would otherwise keep the network
// namespace of a former task.
func awaitInput(container exec.Controller, written <-chan error) error {
	for {
		select {
		case err := <-written:
			return err
		case <-time.After(halfOpenPause):
			if !container.HasProcesses() {
				return exec.ErrGone
			}
		}
	}
}
