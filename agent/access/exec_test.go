package access

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// fakeStream is the stream of a user, who sends requests until the context ends.
type fakeStream struct {
	ctx      context.Context
	requests chan proto.Message

	mu   sync.Mutex
	sent []proto.Message
}

func newStream(ctx context.Context) *fakeStream {
	return &fakeStream{ctx: ctx, requests: make(chan proto.Message)}
}

func (s *fakeStream) Send(m any) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sent = append(s.sent, proto.Clone(m.(proto.Message)))
	return nil
}

func (s *fakeStream) Recv(m any) error {
	select {
	case next := <-s.requests:
		encoded, err := rpc.Encode(next)
		if err != nil {
			return err
		}
		return encoded.Decode(m)
	case <-s.ctx.Done():
		return io.EOF
	}
}

// answers returns the merged answers. Output is appended in its order.
func (s *fakeStream) answers() (out *controlv1.ExecResponse) {
	s.mu.Lock()
	defer s.mu.Unlock()
	out = &controlv1.ExecResponse{}
	for _, m := range s.sent {
		r := m.(*controlv1.ExecResponse)
		stdout := append(out.GetStdout(), r.GetStdout()...)
		proto.Merge(out, r)
		out.Stdout = stdout
	}
	return out
}

// fakeRuntime runs a function as the program of every Exec.
type fakeRuntime struct {
	exec.Runtime
	program func(p *fakeProcess) exec.Exit
	err     error
}

func (r *fakeRuntime) Task(exec.Spec) exec.Controller { return fakeController{runtime: r} }

type fakeController struct {
	exec.Controller
	runtime *fakeRuntime
}

func (c fakeController) Exec(ctx context.Context, spec exec.ProcessSpec) (exec.Process, error) {
	if c.runtime.err != nil {
		return nil, c.runtime.err
	}
	return &fakeProcess{ctx: ctx, ProcessSpec: spec, program: c.runtime.program, signals: make(chan syscall.Signal, 10)}, nil
}

type fakeProcess struct {
	exec.ProcessSpec
	ctx     context.Context
	program func(p *fakeProcess) exec.Exit
	signals chan syscall.Signal
}

func (p *fakeProcess) Wait() (exec.Exit, error) {
	exit := p.program(p)
	return exit, p.ctx.Err()
}

func (p *fakeProcess) Signal(_ context.Context, s syscall.Signal) error { p.signals <- s; return nil }

func (p *fakeProcess) Resize(_ context.Context, width, height uint32) error {
	_, err := p.Stdout.Write([]byte{byte(width), byte(height)})
	return err
}

// run runs Exec in a synctest bubble, with a user who is gone when user returns.
func run(t *testing.T, program func(p *fakeProcess) exec.Exit, user func(s *fakeStream)) (*controlv1.ExecResponse, error) {
	t.Helper()
	var got *controlv1.ExecResponse
	var err error
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		stream := newStream(ctx)
		request, merr := proto.Marshal(&controlv1.ExecStart{Ref: id.New().String(), Command: []string{"x"}, Stdin: true})
		if merr != nil {
			t.Fatal(merr)
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			err = (&Server{Runtime: &fakeRuntime{program: program}}).Exec(ctx, request, stream)
		}()
		user(stream)
		synctest.Wait()
		stop()
		<-done
		synctest.Wait()
		got = stream.answers()
	})
	return got, err
}

func TestExecPassesInputAndOutput(t *testing.T) {
	t.Parallel()
	data := bytes.Repeat([]byte("\x00\xffabc"), 50_000)
	got, err := run(t, func(p *fakeProcess) exec.Exit {
		_, err := io.Copy(p.Stdout, struct{ io.Reader }{p.Stdin})
		if err != nil {
			t.Error(err)
		}
		return exec.Exit{Code: 4}
	}, func(s *fakeStream) {
		for part := data; len(part) > 0; part = part[min(len(part), 1000):] {
			s.requests <- &controlv1.ExecRequest{Stdin: part[:min(len(part), 1000)]}
			synctest.Wait()
		}
		s.requests <- &controlv1.ExecRequest{StdinClosed: true}
	})
	if err != nil || !bytes.Equal(got.GetStdout(), data) || got.GetExit().GetCode() != 4 || !got.GetStarted() || got.GetStdinWritten() < uint64(len(data)-confirmAfter) {
		t.Errorf("%d bytes, exit %v, confirmed %d, error %v; want %d bytes and exit status 4", len(got.GetStdout()), got.GetExit(), got.GetStdinWritten(), err, len(data))
	}
}

func TestSignalsReachAProgramThatDoesNotReadItsInput(t *testing.T) {
	t.Parallel()
	got, err := run(t, func(p *fakeProcess) exec.Exit { return exec.Exit{Code: 128 + int32(<-p.signals)} }, func(s *fakeStream) {
		s.requests <- &controlv1.ExecRequest{Stdin: make([]byte, inputWindow)}
		s.requests <- &controlv1.ExecRequest{Resize: &controlv1.TerminalSize{Width: 80, Height: 25}}
		s.requests <- &controlv1.ExecRequest{Signal: 15}
	})
	if err != nil || got.GetExit().GetCode() != 143 || string(got.GetStdout()) != "\x50\x19" {
		t.Errorf("answers %v, %v; want the new size and exit status 143", got, err)
	}
}

func TestTheProgramEndsWithItsUser(t *testing.T) {
	t.Parallel()
	wait := func(p *fakeProcess) exec.Exit { <-p.ctx.Done(); return exec.Exit{} }
	if got, err := run(t, wait, func(*fakeStream) {}); err == nil || got.GetExit() != nil {
		t.Errorf("the program of a user who is gone: %v, %v", got, err)
	}
	_, err := run(t, wait, func(s *fakeStream) {
		s.requests <- &controlv1.ExecRequest{Stdin: make([]byte, 2*inputWindow)}
		synctest.Wait()
	})
	if !errdefs.IsInvalidArgument(err) {
		t.Errorf("input beyond the window: %v, want InvalidArgument", err)
	}
}

func TestAProgramThatDoesNotStartHasAnExitStatus(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]uint32{
		`exec: "none": executable file not found in $PATH`: 127, `exec: "/none": stat /none: no such file or directory`: 127,
		`exec: "/etc": permission denied`: 126, `exec: "/etc": is a directory`: 126, `exec /x: exec format error`: 126,
		`user "eve": no users found`: 0,
	} {
		stream := newStream(t.Context())
		request, err := proto.Marshal(&controlv1.ExecStart{Ref: id.New().String(), Command: []string{"x"}})
		if err != nil {
			t.Fatal(err)
		}
		err = (&Server{Runtime: &fakeRuntime{err: errors.New(text + "\x1b[2J")}}).Exec(t.Context(), request, stream)
		exit := stream.answers().GetExit()
		if exit.GetCode() != want || want == 0 && !errdefs.IsInvalidArgument(err) || want != 0 && (err != nil || exit.GetError() != strings.ReplaceAll(text, "\x1b", "?")+"?[2J") {
			t.Errorf("%s: %v, %v; want exit status %d", text, exit, err, want)
		}
	}
	err := (&Server{Runtime: &fakeRuntime{err: exec.ErrGone}}).Exec(t.Context(), nil, newStream(t.Context()))
	if !errdefs.IsInvalidArgument(err) {
		t.Errorf("request without a task: %v", err)
	}
}

func TestExecWaitsForAContainerThatIsStarting(t *testing.T) {
	t.Parallel()
	const patience, never = 10 * time.Minute, time.Hour
	for name, tt := range map[string]struct {
		runsAfter, endsAfter, took time.Duration
		want                       error
	}{
		"it runs soon":     {time.Second, never, time.Second, nil},
		"it runs late":     {time.Minute, never, time.Minute, nil},
		"its start fails":  {never, time.Minute, time.Minute, errNotRunning},
		"the user is gone": {never, never, patience, errNotRunning},
		"it has ended":     {never, 0, 0, errNotRunning},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, runtime := time.Now(), &fakeRuntime{program: func(*fakeProcess) exec.Exit { return exec.Exit{} }, err: exec.ErrGone}
			server := &Server{Runtime: runtime, IsStarting: func(id.ID) bool {
				if time.Since(began) >= tt.runsAfter {
					runtime.err = nil
				}
				return time.Since(began) < tt.endsAfter
			}}
			ctx, stop := context.WithTimeout(t.Context(), patience)
			defer stop()
			request, _ := proto.Marshal(&controlv1.ExecStart{Ref: id.New().String(), Command: []string{"x"}, Detach: true})
			if err := server.Exec(ctx, request, newStream(ctx)); !errors.Is(err, tt.want) || time.Since(began) != tt.took {
				t.Errorf("%s: %v after %v, want %v after %v", name, err, time.Since(began), tt.want, tt.took)
			}
		})
	}
}
