package access

import (
	"context"
	"errors"
	"io"
	"syscall"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// maxOutput limits the output in one message, in bytes.
const maxOutput = 64 << 10

// Exec runs a program in the container of a task until it ends or the user is gone. request is an
// ExecStart.
func (s *Server) Exec(ctx context.Context, request []byte, stream Stream) error {
	start := &controlv1.ExecStart{}
	if err := decode(request, start); err != nil {
		return err
	}
	task, container, err := s.task(start.GetRef())
	if err != nil {
		return err
	}
	spec := exec.ProcessSpec{
		ID: exec.UserProcess + id.New().String(), Args: start.GetCommand(), Env: start.GetEnv(), Dir: start.GetDir(), User: start.GetUser(), TaskCommand: start.GetTaskCommand(),
		Detached: start.GetDetach(), Terminal: start.GetTerminal(), Width: start.GetSize().GetWidth(), Height: start.GetSize().GetHeight(),
		Stdout: output(func(data []byte) error { return stream.Send(&controlv1.ExecResponse{Stdout: data}) }),
		Stderr: output(func(data []byte) error { return stream.Send(&controlv1.ExecResponse{Stderr: data}) }),
	}
	in := newInput(func(total uint64) { _ = stream.Send(&controlv1.ExecResponse{StdinWritten: total}) }) // fails if the user is gone
	defer in.close()
	if start.GetStdin() {
		spec.Stdin = in
	}
	// The end of the context ends the process. A client that breaks the protocol ends it, too.
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	process, err := onceStarted(ctx, s, task, func() (exec.Process, error) { return container.Exec(ctx, spec) })
	if err != nil {
		return sendFailure(stream, err)
	}
	if err := stream.Send(&controlv1.ExecResponse{Started: true}); start.GetDetach() {
		return err
	}
	go func() { stop(receive(ctx, stream, process, in)) }() // ends with the stream
	exit, err := process.Wait()
	switch {
	case err != nil && context.Cause(ctx) != nil:
		return context.Cause(ctx)
	case err != nil:
		return err
	}
	return stream.Send(&controlv1.ExecResponse{Exit: &controlv1.ExecExit{Code: uint32(exit.Code)}})
}

// output is a writer that sends what a process writes.
type output func(data []byte) error

func (o output) Write(p []byte) (int, error) {
	written := 0
	for written < len(p) {
		part := p[written:min(len(p), written+maxOutput)]
		if err := o(part); err != nil {
			return written, err
		}
		written += len(part)
	}
	return written, nil
}

// receive handles the messages of the user until the stream ends.
func receive(ctx context.Context, stream Stream, process exec.Process, in *input) error {
	for {
		m := &controlv1.ExecRequest{}
		if err := stream.Recv(m); errors.Is(err, io.EOF) {
			return context.Canceled
		} else if err != nil {
			return err
		}
		if err := in.add(m.GetStdin()); err != nil {
			return err
		}
		if m.GetStdinClosed() {
			in.close()
		}
		// Both fail if the process has just ended.
		if size := m.GetResize(); size != nil {
			_ = process.Resize(ctx, size.GetWidth(), size.GetHeight())
		}
		if n := m.GetSignal(); n > 0 && n <= maxSignal {
			_ = process.Signal(ctx, syscall.Signal(n))
		}
	}
}

// maxSignal is the highest number of a signal in Linux.
const maxSignal = 64

// sendFailure reports why a program did not start. Errors of the program itself are an exit status.
func sendFailure(stream Stream, err error) error {
	if errors.Is(err, exec.ErrGone) {
		return errNotRunning
	}
	if exec.Unavailable(err) {
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "%v", err)
	}
	if code := phrase.StartStatus(err.Error()); code != 0 {
		return stream.Send(&controlv1.ExecResponse{Exit: &controlv1.ExecExit{Code: code, Error: rpc.OneLine(err.Error(), maxFailureText)}})
	}
	return rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err)
}

// maxFailureText limits the reason why a program did not start, in bytes.
const maxFailureText = 1 << 10
