package dockerapi

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// maxExecs limits the programs that the server remembers. Docker's clients create a program, start it and ask for
	// its exit code in three requests.
	maxExecs = 256
	// inputWindow is how many bytes of input may be sent and not confirmed, and inputPart the most in one message.
	inputWindow = 256 << 10
	inputPart   = 32 << 10
	// exitNotStarted is the exit code of a program that did not start, as in Docker.
	exitNotStarted = 126
	// sizeWait is how long the start of a program with a terminal waits for the size of the terminal. Clients before
	// version 1.42 of the API send it right after the request to start.
	sizeWait = 200 * time.Millisecond
)

// An execution is a program that a client runs in a container.
type execution struct {
	id, container string
	request       container.ExecCreateRequest
	input         wait.Window
	resized       chan struct{} // gets an element after a change of size

	sending sync.Mutex // guards sending on stream

	mu      sync.Mutex // guards the fields below; held for memory only
	stream  grpc.BidiStreamingClient[controlv1.ExecRequest, controlv1.ExecResponse]
	size    *controlv1.TerminalSize // that clients sent before the program had started
	started bool
	exit    *int // nil until the program has ended
}

// executions contains the newest programs. The zero value is ready to use.
type executions struct {
	mu  sync.Mutex // guards all; held for memory only
	all []*execution
}

// add adds a program. It forgets the oldest one that does not run if there are too many.
func (e *executions) add(exe *execution) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.all) >= maxExecs {
		i := slices.IndexFunc(e.all, func(e *execution) bool { return !e.isRunning() })
		if i < 0 {
			return rpc.Errorf(errdefs.ErrUnavailable, "exec: %d programs are running, which is the limit", maxExecs)
		}
		e.all = slices.Delete(e.all, i, i+1)
	}
	e.all = append(e.all, exe)
	return nil
}

func (e *executions) find(id string) (*execution, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	i := slices.IndexFunc(e.all, func(e *execution) bool { return e.id == id })
	if i < 0 {
		return nil, rpc.Errorf(errdefs.ErrNotFound, "No such exec instance: %s", rpc.OneLine(id, 100))
	}
	return e.all[i], nil
}

// createExec records a program for a container. It starts with the next request.
func (s *Server) createExec(r *http.Request) (response, error) {
	v, err := s.containerToEnter(r.Context(), r.PathValue("id"))
	if err != nil {
		return response{}, err
	}
	if taskstate.Terminal(v.GetTask().GetStatus().GetState()) {
		return response{}, rpc.Errorf(errdefs.ErrConflict, "container %s is not running", containerName(v))
	}
	e := &execution{id: hex.EncodeToString(slices.Concat(requestID(), requestID())), container: idText(v.GetTask().GetId()),
		input: wait.Window{Size: inputWindow}, resized: make(chan struct{}, 1)}
	if _, err := readSmallBody(r, &e.request); err != nil {
		return response{}, err
	}
	served := e.request
	served.Privileged = false
	if err := checkServed("exec", e.request, served); err != nil {
		return response{}, err
	}
	if len(e.request.Cmd) == 0 {
		return response{}, rpc.Errorf(errdefs.ErrInvalidArgument, "exec: the command is missing")
	}
	return response{status: http.StatusCreated, body: container.ExecCreateResponse{ID: e.id}}, s.execs.add(e)
}

// getExec returns the state of a program. The docker command ends with its exit code.
func (s *Server) getExec(r *http.Request) (response, error) {
	e, err := s.execs.find(r.PathValue("id"))
	if err != nil {
		return response{}, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return response{body: container.ExecInspectResponse{
		ID: e.id, ContainerID: e.container, Running: e.started && e.exit == nil, ExitCode: e.exit,
		OpenStdin: e.request.AttachStdin, OpenStdout: e.request.AttachStdout, OpenStderr: e.request.AttachStderr,
		ProcessConfig: &container.ExecProcessConfig{Tty: e.request.Tty, Entrypoint: e.request.Cmd[0], Arguments: e.request.Cmd[1:], User: e.request.User},
	}}, nil
}

// resizeExec changes the size of a terminal.
func (s *Server) resizeExec(r *http.Request) (response, error) {
	e, err := s.execs.find(r.PathValue("id"))
	if err != nil {
		return response{}, err
	}
	height, heightErr := strconv.ParseUint(r.URL.Query().Get("h"), 10, 16)
	width, widthErr := strconv.ParseUint(r.URL.Query().Get("w"), 10, 16)
	if err := errors.Join(heightErr, widthErr); err != nil {
		return response{}, rpc.Errorf(errdefs.ErrInvalidArgument, "exec: size of the terminal: %v", err)
	}
	return response{}, e.resize(&controlv1.TerminalSize{Width: uint32(width), Height: uint32(height)})
}

// resize changes the size of the terminal, or records it until the program has started.
func (e *execution) resize(size *controlv1.TerminalSize) error {
	e.mu.Lock()
	early := e.request.Tty && e.stream == nil && e.exit == nil
	if early {
		e.size = size
	}
	e.mu.Unlock()
	if early {
		wait.Notify(e.resized)
		return nil
	}
	return e.send(&controlv1.ExecRequest{Resize: size})
}

// firstSize returns the size of the terminal for the start of the program, nil if the client sends none in time.
func (e *execution) firstSize(ctx context.Context, given *[2]uint) *controlv1.TerminalSize {
	if given != nil {
		return &controlv1.TerminalSize{Height: uint32(min(given[0], 1<<16)), Width: uint32(min(given[1], 1<<16))} //nolint:gosec // limited
	}
	t := time.NewTimer(sizeWait)
	defer t.Stop()
	select {
	case <-e.resized:
	case <-t.C:
	case <-ctx.Done():
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.size
}

// startExec starts a program. Its input and output use the connection of the request, unless it runs in the
// background.
func (s *Server) startExec(w http.ResponseWriter, r *http.Request) {
	e, err := s.execs.find(r.PathValue("id"))
	var in container.ExecStartRequest
	if err == nil {
		_, err = readSmallBody(r, &in)
	}
	if err == nil && !e.begin() {
		err = rpc.Errorf(errdefs.ErrConflict, "exec instance %s has already run", e.id)
	}
	if err != nil {
		writeError(w, err)
		return
	}
	if in.ConsoleSize == nil {
		in.ConsoleSize = e.request.ConsoleSize
	}
	if in.Detach {
		if _, err := e.open(r.Context(), s.api, in); err != nil {
			e.end(exitNotStarted)
			writeError(w, err)
			return
		}
		e.end(0) // nobody learns the exit code of a program in the background
		return
	}
	conn, input, err := hijack(w, r, e.request.Tty)
	if err != nil {
		e.end(exitNotStarted)
		s.log.LogAttrs(r.Context(), slog.LevelWarn, "running a program for a client failed", slog.Any("err", err))
		return
	}
	e.attach(r.Context(), s.api, in, conn, input)
}

// hijack takes over the connection of a request. The client reads from it after the end of the answer's header.
func hijack(w http.ResponseWriter, r *http.Request, terminal bool) (net.Conn, io.Reader, error) {
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return nil, nil, fmt.Errorf("take over the connection: %w", err)
	}
	header, status := w.Header().Clone(), "200 OK"
	header.Set("Content-Type", streamType(terminal))
	if r.Header.Get("Upgrade") != "" {
		status = "101 UPGRADED"
		header.Set("Connection", "Upgrade")
		header.Set("Upgrade", "tcp")
	}
	head := bytes.NewBufferString("HTTP/1.1 " + status + "\r\n")
	_ = header.Write(head) // writing to a buffer cannot fail
	head.WriteString("\r\n")
	if _, err := conn.Write(head.Bytes()); err != nil {
		return nil, nil, errors.Join(fmt.Errorf("answer: %w", err), conn.Close())
	}
	// buffered reads from net/http, which cancels the context of the request when the client ends its input.
	early := io.LimitReader(buffered, int64(buffered.Reader.Buffered()))
	return conn, io.MultiReader(early, conn), nil
}

// begin returns false if the program was started before.
func (e *execution) begin() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	first := !e.started
	e.started = true
	return first
}

// end records the exit code, and forgets the environment, which can contain secrets.
func (e *execution) end(code int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.exit, e.stream, e.request.Env = &code, nil, nil
}

func (e *execution) isRunning() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.started && e.exit == nil
}

// open starts the program and returns the first answer. A program that cannot be executed is an error.
func (e *execution) open(ctx context.Context, api controlv1.ControlClient, in container.ExecStartRequest) (*controlv1.ExecResponse, error) {
	start := &controlv1.ExecStart{
		Ref: e.container, Command: e.request.Cmd, User: e.request.User, Dir: e.request.WorkingDir, Env: e.request.Env,
		Stdin: e.request.AttachStdin && !in.Detach, Terminal: e.request.Tty, Detach: in.Detach,
	}
	if start.GetTerminal() && !in.Detach {
		start.Size = e.firstSize(ctx, in.ConsoleSize)
	}
	stream, err := api.Exec(ctx)
	if err != nil {
		return nil, err
	}
	if err := stream.Send(&controlv1.ExecRequest{Start: start}); err != nil && !errors.Is(err, io.EOF) { // after io.EOF, Recv returns the reason
		return nil, err
	}
	first, err := stream.Recv()
	if err != nil {
		return nil, err
	}
	if text := startFailure(first); text != "" && in.Detach {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "%s", text)
	}
	e.mu.Lock()
	e.stream = stream
	late := e.size
	e.mu.Unlock()
	if late != nil && late != start.GetSize() {
		_ = e.resize(late) // fails if the program has ended
	}
	return first, nil
}

// attach runs the program and connects it with a client until one of them ends. It closes the connection.
func (e *execution) attach(ctx context.Context, api controlv1.ControlClient, in container.ExecStartRequest, conn net.Conn, input io.Reader) {
	ctx, stop := context.WithCancel(ctx)
	var sending sync.WaitGroup
	defer sending.Wait()
	defer conn.Close() // the client sees the end of the output, and sending ends
	defer stop()
	defer onHangUp(conn, stop)()
	// A client that does not read delays neither the end of the program nor that of the server.
	defer context.AfterFunc(ctx, func() { _ = conn.SetWriteDeadline(time.Now().Add(stopGrace)) })()
	m, err := e.open(ctx, api, in)
	if err == nil && e.request.AttachStdin {
		sending.Go(func() { e.sendInput(ctx, input) })
	}
	for err == nil {
		if err = e.write(conn, m); err != nil {
			break // the client has disconnected, which ends the program
		}
		if end := m.GetExit(); end != nil {
			e.end(int(end.GetCode()))
			return
		}
		m, err = e.receive()
	}
	e.end(exitNotStarted)
	// The status of the answer has been sent, so the client gets the error as output.
	text := strings.ReplaceAll(errorMessage(err), "\n", "\r\n") + "\r\n"
	_ = e.write(conn, &controlv1.ExecResponse{Stderr: []byte(text)}) // fails if the client has disconnected
}

// receive returns the next message of the program.
func (e *execution) receive() (*controlv1.ExecResponse, error) {
	e.mu.Lock()
	stream := e.stream
	e.mu.Unlock()
	m, err := stream.Recv()
	if errors.Is(err, io.EOF) {
		return nil, errors.New("exec: the node sent no exit status")
	}
	return m, err
}

// write sends the output in a message to the client.
func (e *execution) write(conn io.Writer, m *controlv1.ExecResponse) error {
	e.input.Confirm(m.GetStdinWritten())
	errorText := m.GetStderr()
	if text := startFailure(m); text != "" {
		errorText = append(errorText, text+"\r\n"...)
	}
	for _, o := range []struct {
		data   []byte
		stderr bool
		wanted bool
	}{{m.GetStdout(), false, e.request.AttachStdout}, {errorText, true, e.request.AttachStderr}} {
		if len(o.data) == 0 || !o.wanted {
			continue
		}
		data := o.data
		if !e.request.Tty {
			data = frame(o.stderr, data)
		}
		if _, err := conn.Write(data); err != nil {
			return err
		}
	}
	return nil
}

func (e *execution) send(m *controlv1.ExecRequest) error {
	e.mu.Lock()
	stream := e.stream
	e.mu.Unlock()
	if stream == nil {
		return rpc.Errorf(errdefs.ErrConflict, "exec instance %s is not running", e.id)
	}
	e.sending.Lock()
	defer e.sending.Unlock()
	return stream.Send(m)
}

// sendInput sends what the client writes until it ends its input or the program has ended.
func (e *execution) sendInput(ctx context.Context, input io.Reader) {
	data := make([]byte, inputPart)
	for {
		n, err := input.Read(data)
		if n > 0 {
			e.input.Take(ctx, n)
			if e.send(&controlv1.ExecRequest{Stdin: data[:n]}) != nil {
				return
			}
		}
		if err != nil {
			_ = e.send(&controlv1.ExecRequest{StdinClosed: true}) // fails if the program has ended
			return
		}
	}
}

// startFailure returns why a program did not start, or "". The errors of the runtime often begin with the operation already.
func startFailure(m *controlv1.ExecResponse) string {
	text := m.GetExit().GetError()
	if text == "" {
		return ""
	}
	return "exec: " + strings.TrimPrefix(text, "exec: ")
}
