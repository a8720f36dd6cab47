// Package portforward implements "ctl port-forward", which connects ports of this machine with those of a task on any node.
//
// It owns the listeners. Each connection is one stream, for which a manager chooses the task and authorizes the user again.
//
// Invariants: it listens only on loopback, and the end of a connection never ends a listener.
package portforward

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/tcpend"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// maxConnections is what a manager allows a caller for one node. Further connections are reset.
	maxConnections = 128
	// acceptPause is the time until a listener tries again, for example without file descriptors.
	acceptPause = time.Second
)

// Command returns "ctl port-forward".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "port-forward",
		Usage:     "connect ports of this machine with those of a running task",
		ArgsUsage: "SERVICE|TASK [LOCAL:]PORT...",
		Description: "The command listens at 127.0.0.1:LOCAL until it is interrupted, and carries each TCP connection to PORT in the container. " +
			"LOCAL is PORT by default, and 0 chooses a free port. For a service, each connection goes to the healthy task with the lowest slot that is not a canary.",
		Flags: []cli.Flag{conn.TimeoutFlag(conn.AnswerTimeout)},
		Action: func(c *cli.Context) error {
			return (&forwarder{s: s, c: c, ref: c.Args().First(), slots: make(chan struct{}, maxConnections)}).run(c.Context)
		},
	}
}

// A forwarder is one run of the command.
type forwarder struct {
	s       *iostreams.Streams
	c       *cli.Context
	ref     string
	slots   chan struct{} // has an element for each open connection
	running sync.WaitGroup

	reporting sync.Mutex // keeps an error and its hint together
}

func (f *forwarder) run(ctx context.Context) error {
	mappings, err := parseMappings(f.c.Args().Tail())
	if err != nil {
		return err
	}
	defer f.running.Wait()
	listeners := make([]net.Listener, len(mappings))
	for i, m := range mappings {
		if listeners[i], err = m.listen(ctx); err != nil {
			return err
		}
		defer listeners[i].Close()
	}
	if err := f.check(); err != nil {
		return err
	}
	for i, m := range mappings {
		if err := f.s.Println("%s -> %s:%d", listeners[i].Addr(), f.ref, m.port); err != nil {
			return err
		}
	}
	for i, m := range mappings {
		f.running.Go(func() { f.accept(ctx, listeners[i], m.port) })
	}
	<-ctx.Done()
	return nil
}

// check returns an error if the user cannot reach the task now.
func (f *forwarder) check() error {
	return f.withStream(0, func(context.Context, stream, func()) error { return nil })
}

// accept serves the connections of a listener until ctx ends.
func (f *forwarder) accept(ctx context.Context, l net.Listener, port uint16) {
	for ctx.Err() == nil {
		socket, err := l.Accept()
		if err != nil {
			f.report(ctx, port, err)
			wait.Sleep(ctx, acceptPause)
			continue
		}
		f.running.Go(func() { f.report(ctx, port, f.serve(socket, port)) })
	}
}

// serve carries one connection to its end.
func (f *forwarder) serve(socket net.Conn, port uint16) error {
	local, err := tcpend.New(socket)
	if err != nil {
		return err
	}
	defer local.Close()
	select {
	case f.slots <- struct{}{}:
		defer func() { <-f.slots }()
	default:
		return iostreams.WithHint(fmt.Errorf("%d connections are open, which is the limit", maxConnections), "give the client a smaller pool of connections")
	}
	return f.withStream(port, func(ctx context.Context, s stream, cut func()) error { return relay(ctx, local, s, cut) })
}

// withStream opens a stream to a port and calls use. Port 0 only checks the user and the task. Each stream has its own
// connection to a manager, so that it gets a renewed certificate and avoids a lost manager.
func (f *forwarder) withStream(port uint16, use func(ctx context.Context, s stream, cut func()) error) error {
	return conn.Streaming(f.s, func(ctx context.Context, _ *cli.Context, api *conn.Conn, limit time.Duration) error {
		ctx, cut := context.WithCancel(ctx)
		defer cut()
		api.Waiting("the node of the task")
		s, err := conn.Open(ctx, api, limit, func(ctx context.Context, api controlv1.ControlClient) (stream, error) {
			return open(ctx, api, &controlv1.ForwardStart{Ref: f.ref, Port: uint32(port)})
		})
		if err != nil {
			return err
		}
		return use(ctx, s, cut)
	})(f.c)
}

// open returns a stream after its first answer.
func open(ctx context.Context, api controlv1.ControlClient, start *controlv1.ForwardStart) (stream, error) {
	s, err := api.Forward(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.Send(&controlv1.ForwardRequest{Start: start}); err != nil && !errors.Is(err, io.EOF) { // after io.EOF, Recv returns the reason
		return nil, err
	}
	_, err = s.Recv()
	return s, err
}

// report prints why a connection has failed, unless the command ends. err may be nil.
func (f *forwarder) report(ctx context.Context, port uint16, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	f.reporting.Lock()
	defer f.reporting.Unlock()
	iostreams.Report(f.s.Err, fmt.Errorf("forward to %s:%d: %w", f.ref, port, err), rpc.HintOf)
}
