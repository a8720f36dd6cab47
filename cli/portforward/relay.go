package portforward

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"

	"github.com/skep-project/skep/internal/tcpend"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// windowSize is how many bytes may be sent and not confirmed. Then the local program waits.
	windowSize = 256 << 10
	// maxPart is the most data in one message.
	maxPart = 32 << 10
)

// A stream leads to the agent of the task.
type stream interface {
	Send(*controlv1.ForwardRequest) error
	Recv() (*controlv1.ForwardResponse, error)
}

// relay copies between a local program and a stream, and closes local. cut ends ctx and the stream.
// It returns nil also if the local program has broken the connection, as browsers often do.
func relay(ctx context.Context, local *tcpend.Conn, s stream, cut func()) error {
	var sending sync.WaitGroup
	defer sending.Wait()
	defer local.Close()
	defer cut()
	context.AfterFunc(ctx, local.Close)
	window := &wait.Window{Size: windowSize}
	sending.Go(func() {
		if send(ctx, local, s, window) != nil {
			cut()
		}
	})
	if err := receive(local, s, window); ctx.Err() == nil {
		return err
	}
	return nil
}

// send sends the bytes of the local program. It returns only errors of local: receive gets those of the stream, after its last data.
func send(ctx context.Context, local *tcpend.Conn, s stream, window *wait.Window) error {
	data := make([]byte, maxPart)
	for {
		n, err := local.Read(data)
		closed := errors.Is(err, io.EOF)
		if err != nil && !closed {
			return err
		}
		window.Take(ctx, n)
		if s.Send(&controlv1.ForwardRequest{Data: slices.Clone(data[:n]), Closed: closed}) != nil || closed {
			return nil
		}
	}
}

// receive writes the bytes of the task until the stream ends or local breaks. It returns only errors of the stream.
func receive(local *tcpend.Conn, s stream, window *wait.Window) error {
	for {
		m, err := s.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		window.Confirm(m.GetWritten())
		if len(m.GetData()) > 0 {
			if _, err := local.Write(m.GetData()); err != nil {
				return nil
			}
		}
		if m.GetClosed() {
			_ = local.CloseWrite() // send reports a broken connection
		}
	}
}
