package dockerapi

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"google.golang.org/grpc"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// busyProgram is a program that always has output.
type busyProgram struct {
	controlv1.ControlClient
	grpc.BidiStreamingClient[controlv1.ExecRequest, controlv1.ExecResponse]
	ctx context.Context //nolint:containedctx // of its stream
}

func (busyProgram) Exec(ctx context.Context, _ ...grpc.CallOption) (grpc.BidiStreamingClient[controlv1.ExecRequest, controlv1.ExecResponse], error) {
	return busyProgram{ctx: ctx}, nil
}

func (busyProgram) Send(*controlv1.ExecRequest) error { return nil }

func (p busyProgram) Recv() (*controlv1.ExecResponse, error) {
	return &controlv1.ExecResponse{Stdout: []byte("output")}, p.ctx.Err()
}

func TestAClientThatDoesNotReadDoesNotDelayTheEndOfTheServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		client, conn := net.Pipe()
		defer client.Close()
		e := &execution{request: container.ExecCreateRequest{Cmd: []string{"yes"}, AttachStdout: true, AttachStdin: true}}
		ended := make(chan struct{})
		go func() { e.attach(ctx, busyProgram{}, container.ExecStartRequest{}, conn, conn); close(ended) }()
		synctest.Wait()
		began := time.Now()
		stop()
		if <-ended; time.Since(began) > stopGrace {
			t.Errorf("the end took %v, want at most %v", time.Since(began), stopGrace)
		}
	})
}

// pipeListener accepts one end of a pipe.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (l pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l pipeListener) Close() error { close(l.closed); return nil }

func (pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "pipe", Net: "unix"} }

func TestABodyMustArriveInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		client, conn := net.Pipe()
		l := pipeListener{conns: make(chan net.Conn, 1), closed: make(chan struct{})}
		l.conns <- conn
		served := make(chan error, 1)
		go func() { served <- New(Config{Log: slog.New(slog.DiscardHandler)}).Serve(ctx, l) }()
		answer := make(chan string, 1)
		go func() {
			text, _ := io.ReadAll(client) // ends when the server closes the connection
			answer <- string(text)
		}()
		began := time.Now()
		if _, err := io.WriteString(client, "POST /auth HTTP/1.1\r\nHost: docker\r\nContent-Length: 100\r\n\r\n{"); err != nil {
			t.Fatal(err)
		}
		if text := <-answer; !strings.HasPrefix(text, "HTTP/1.1 408 "+http.StatusText(http.StatusRequestTimeout)) || time.Since(began) < bodyTime {
			t.Errorf("after %v: %q", time.Since(began), text)
		}
		stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
}

func TestManyUnfinishedLinesAreSentEarly(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	w := &logWriter{w: &out, raw: true, stdout: true, parts: map[logSource][]byte{}}
	const part = maxLine - 1
	for n := range maxParts / part {
		w.line(&localv1.LogLine{Task: []byte{byte(n)}, Text: make([]byte, part), Partial: true})
	}
	if out.Len() != 0 {
		t.Errorf("%d bytes of unfinished lines were sent before the limit", out.Len())
	}
	w.line(&localv1.LogLine{Task: []byte("last"), Text: make([]byte, part), Partial: true})
	if out.Len() != part || w.held > maxParts {
		t.Errorf("at the limit, %d bytes were sent and %d are held; want one piece and at most %d", out.Len(), w.held, maxParts)
	}
	w.line(&localv1.LogLine{Task: []byte{0}, Text: []byte("end")})
	if want := part + 1 + part + len("end\n"); out.Len() != want || w.held != maxParts/part*part-part {
		t.Errorf("after the end of a line, %d bytes were sent and %d are held", out.Len(), w.held)
	}
}

func TestALineAboveTheLimitStaysOneLine(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	w := &logWriter{w: &out, raw: true, stdout: true, timestamps: true, parts: map[logSource][]byte{}}
	piece := strings.Repeat("x", maxLine)
	for _, partial := range []bool{true, true, false} {
		w.line(&localv1.LogLine{Text: []byte(piece), Partial: partial})
	}
	if want := "1970-01-01T00:00:00.000000000Z " + piece + piece + piece + "\n"; out.String() != want {
		t.Errorf("got %d bytes in %d lines, want %d in one", out.Len(), strings.Count(out.String(), "\n"), len(want))
	}
}
