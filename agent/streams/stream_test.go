package streams

import (
	"context"
	"testing"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A recordedConnection notes whether the manager would see a regular end. It breaks when ctx ends.
type recordedConnection struct {
	connection
	ctx    context.Context //nolint:containedctx // that of the call
	closed chan struct{}
}

func (c recordedConnection) CloseSend() error {
	close(c.closed)
	return nil
}

func (c recordedConnection) RecvMsg(any) error {
	select {
	case <-c.ctx.Done():
	case <-c.closed:
	}
	return context.Canceled
}

func TestAStreamEndsRegularlyOnlyIfItsHandlerWasNotInterrupted(t *testing.T) {
	for _, daemonStops := range []bool{false, true} {
		ctx, stop := context.WithCancel(t.Context())
		conn := recordedConnection{ctx: ctx, closed: make(chan struct{})}
		newStream(ctx, conn).run(func(context.Context, []byte, *Stream) error {
			if daemonStops {
				stop()
			}
			return nil
		}, &dispatchv1.ConnectResponse{})
		stop()
		regular := false
		select {
		case <-conn.closed:
			regular = true
		default:
		}
		if regular == daemonStops {
			t.Errorf("the daemon stops: %t; the manager sees a regular end: %t", daemonStops, regular)
		}
	}
}
