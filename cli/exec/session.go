package exec

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Exit codes of a program that did not start.
const (
	exitCannotExecute = 126
	exitNotFound      = 127
)

const (
	// inputWindow is how many bytes of input may be sent and not confirmed.
	inputWindow = 256 << 10
	// inputPart is the most input in one message.
	inputPart = 32 << 10
	// lastInterrupt is the number of interrupts after which ctl ends, even if the program does not.
	lastInterrupt = 3
	// resized replaces the number of the signal for a new size of the terminal. The program gets the size.
	resized = 0
)

type stream = grpc.BidiStreamingClient[controlv1.ExecRequest, controlv1.ExecResponse]

// A session is the connection with one program.
type session struct {
	s     *iostreams.Streams
	start *controlv1.ExecStart

	sending sync.Mutex // guards sending on stream
	stream  stream
	window  wait.Window
}

// run starts the program and returns its exit status as an iostreams.Status.
func (s *session) run(ctx context.Context, api *conn.Conn, limit time.Duration) error {
	signals, stopSignals := s.s.Signals(slices.Collect(maps.Keys(forwarded))...)
	defer stopSignals()
	if s.start.GetTerminal() && s.s.Console != nil {
		s.start.Size = s.size()
	}
	// An interrupt ends the connection until the program has started. Then the program gets it.
	inner, end := context.WithCancelCause(context.WithoutCancel(ctx))
	defer end(nil)
	disconnect := context.AfterFunc(ctx, func() { end(ctx.Err()) })
	api.Waiting("the node of the task")
	first, err := conn.Open(inner, api, limit, s.open)
	if err != nil {
		return err
	}
	if !disconnect() {
		return ctx.Err()
	}
	if s.start.GetDetach() {
		return s.handle(first)
	}
	input := s.s.In
	if s.start.GetTerminal() && s.start.GetStdin() {
		restore, err := s.s.Console.Raw()
		if err != nil {
			return fmt.Errorf("exec: prepare the terminal: %w", err)
		}
		defer restore()
		input = allKeys(input)
	}
	if s.start.GetSize() != nil {
		go s.pollSize(inner)
	}
	go s.sendSignals(inner, signals, end)
	if s.start.GetStdin() {
		go s.sendInput(input, end) // ends at the latest with this process, because a read cannot be interrupted
	}
	err = s.receive(first)
	if cause := context.Cause(inner); err != nil && errors.Is(cause, errInput) {
		return cause
	}
	return err
}

// open starts the program and returns the first answer.
func (s *session) open(ctx context.Context, api controlv1.ControlClient) (*controlv1.ExecResponse, error) {
	stream, err := api.Exec(ctx)
	if err != nil {
		return nil, err
	}
	s.stream = stream
	if err := stream.Send(&controlv1.ExecRequest{Start: s.start}); err != nil && !errors.Is(err, io.EOF) { // after io.EOF, Recv returns the reason
		return nil, err
	}
	return stream.Recv()
}

// receive prints the output until the program has ended.
func (s *session) receive(m *controlv1.ExecResponse) error {
	for {
		if err := s.handle(m); err != nil {
			return err
		}
		if m.GetExit() != nil {
			return nil
		}
		next, err := s.stream.Recv()
		if errors.Is(err, io.EOF) {
			return errors.New("exec: the node sent no exit status")
		}
		if err != nil {
			return err
		}
		m = next
	}
}

// handle handles one message. For the end of the program it returns the exit status.
func (s *session) handle(m *controlv1.ExecResponse) error {
	for _, o := range []struct {
		to   io.Writer
		data []byte
	}{{iostreams.Raw(s.s.Out), m.GetStdout()}, {iostreams.Raw(s.s.Err), m.GetStderr()}} {
		if len(o.data) == 0 {
			continue
		}
		if _, err := o.to.Write(o.data); err != nil {
			return fmt.Errorf("exec: write the output of the program: %w", err)
		}
	}
	s.window.Confirm(m.GetStdinWritten())
	switch end := m.GetExit(); {
	case end.GetError() != "":
		return &iostreams.Error{Code: int(end.GetCode()), Err: fmt.Errorf("exec: %s", strings.TrimPrefix(end.GetError(), "exec: "))}
	case end.GetCode() != 0:
		return iostreams.Status(end.GetCode())
	}
	return nil
}

// isStatus reports whether err is the exit status of the program.
func isStatus(err error) bool {
	_, is := errors.AsType[iostreams.Status](err)
	return is
}

func (s *session) send(m *controlv1.ExecRequest) error {
	s.sending.Lock()
	defer s.sending.Unlock()
	return s.stream.Send(m)
}

var errInput = errors.New("exec: read standard input")

// sendInput sends the standard input until it ends or the program has ended. After an error it calls end, so that the program does
// not take a part of its input for all of it. A terminal reports its hangup as an error.
func (s *session) sendInput(input io.Reader, end context.CancelCauseFunc) {
	data := make([]byte, inputPart)
	for {
		n, err := input.Read(data)
		if n > 0 {
			s.window.Take(s.stream.Context(), n)
			if s.send(&controlv1.ExecRequest{Stdin: data[:n]}) != nil {
				return
			}
		}
		if err != nil && !errors.Is(err, io.EOF) && !s.start.GetTerminal() {
			end(fmt.Errorf("%w: %w", errInput, err))
			return
		}
		if err != nil {
			_ = s.send(&controlv1.ExecRequest{StdinClosed: true}) // fails if the program has ended
			return
		}
	}
}

// sendSignals sends signals and sizes of the terminal until ctx ends. The last of several
// interrupts ends ctl.
func (s *session) sendSignals(ctx context.Context, signals <-chan os.Signal, end context.CancelCauseFunc) {
	interrupts := 0
	for {
		select {
		case <-ctx.Done():
			return
		case got := <-signals:
			m := &controlv1.ExecRequest{}
			if number := forwarded[got]; number != resized {
				m.Signal = number
			} else if !s.start.GetTerminal() || s.s.Console == nil {
				continue
			} else {
				m.Resize = s.size()
			}
			if got == syscall.SIGINT || got == syscall.SIGTERM {
				interrupts++
			}
			if interrupts == lastInterrupt {
				end(context.Canceled)
			}
			_ = s.send(m) // fails if the program has ended
		}
	}
}

// size returns the size of the terminal.
func (s *session) size() *controlv1.TerminalSize {
	width, height := s.s.Console.Size()
	return &controlv1.TerminalSize{Width: uint32(max(0, width)), Height: uint32(max(0, height))}
}
