package streams

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

type connection = grpc.BidiStreamingClient[dispatchv1.ConnectRequest, dispatchv1.ConnectResponse]

// probeInterval is how often the agent checks the stream while the handler does not read a message.
// gRPC reports the end of a stream only after the messages before it, or when sending.
const probeInterval = time.Second

// A Stream is the handler's end of a stream. One goroutine may call Send while another one calls
// Recv.
type Stream struct {
	ctx    context.Context //nolint:containedctx // the stream's own
	cancel context.CancelFunc
	input  chan *rpc.Encoded // without capacity: the manager waits while the handler does not read

	sending sync.Mutex // guards sending on conn
	conn    connection
}

func newStream(ctx context.Context, conn connection) *Stream {
	s := &Stream{input: make(chan *rpc.Encoded), conn: conn}
	s.ctx, s.cancel = context.WithCancel(ctx)
	return s
}

// run runs the handler and returns when the manager has closed the stream.
func (s *Stream) run(h Handler, first *dispatchv1.ConnectResponse) {
	var receiving sync.WaitGroup
	defer receiving.Wait()
	receiving.Go(s.receive)
	defer s.cancel()
	err := error(rpc.Errorf(errdefs.ErrNotImplemented, "the node runs an older version, which cannot answer this"))
	if h != nil {
		err = h(s.ctx, first.GetData(), s)
	}
	// After the end of its context, the stream breaks. A regular end could overtake that, and pass a part of the answer off as all of it.
	if s.ctx.Err() == nil {
		s.finish(err)
	}
}

// finish sends the end of the stream with the handler's error.
func (s *Stream) finish(err error) {
	if err != nil {
		if text, merr := rpc.MarshalError(err); merr == nil {
			_ = s.write(&dispatchv1.ConnectRequest{Error: text}) // fails only if the manager has closed the stream
		}
	}
	s.sending.Lock()
	defer s.sending.Unlock()
	_ = s.conn.CloseSend() // never returns an error
}

// Send sends the handler's next message. It waits while the caller does not read, and returns
// an error when the stream has ended.
func (s *Stream) Send(m any) error {
	encoded, err := rpc.Encode(m)
	if err != nil {
		return err
	}
	return s.write(encoded.Wrap(rpc.DataField))
}

func (s *Stream) write(m any) error {
	s.sending.Lock()
	defer s.sending.Unlock()
	return s.conn.SendMsg(m)
}

// Recv stores the caller's next message in m, which is a protobuf message or an *[rpc.Encoded]. It returns io.EOF when the
// stream has ended.
func (s *Stream) Recv(m any) error {
	select {
	case data := <-s.input:
		return data.Decode(m)
	case <-s.ctx.Done():
		return io.EOF
	}
}

// receive passes the caller's messages to the handler until the stream ends. Then it ends the
// handler's context. It drops the messages after the handler's end.
func (s *Stream) receive() {
	defer s.cancel()
	for {
		m := &rpc.Encoded{}
		if s.conn.RecvMsg(m) != nil || !m.Unwrap(rpc.DataField) || !s.pass(m) {
			return
		}
	}
}

// pass returns false if the stream has ended before the handler reads data.
func (s *Stream) pass(data *rpc.Encoded) bool {
	probe := time.NewTicker(probeInterval)
	defer probe.Stop()
	for {
		select {
		case s.input <- data:
			return true
		case <-s.ctx.Done():
			return true
		case <-probe.C:
			if s.write(&dispatchv1.ConnectRequest{}) != nil {
				return false
			}
		}
	}
}
