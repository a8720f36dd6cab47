package conn

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A host that has lost its power closes no connection, and the keepalive takes 12 s to find that out. So
// while a call waits, the client probes its manager with a stale read, which needs no other node. If the
// probe has no answer and another manager answers, the client breaks the connection, and the usual retry
// follows. A slow call does not count, and neither does a slow network: a new connection takes longer than
// a probe. The answer to a probe can wait behind a long one, so each byte from the manager ends its silence.
const (
	// readPatience is the silence after which a read goes to another manager.
	readPatience = 400 * time.Millisecond
	// longPatience is that of a change or a stream. A repeated change is made only once, but the break
	// interrupts its work, such as the move of a volume. A short pause of a manager must not do that.
	longPatience = 2 * time.Second
	// probeInterval is the pause between two probes, and between two searches for another manager.
	probeInterval = time.Second
)

// watchSilence abandons the current connection when its manager is silent for patience and another one
// answers. It does so until ctx ends or the caller calls stop. With a patience of 0 it does nothing.
func (c *Conn) watchSilence(ctx context.Context, patience time.Duration) (stop func()) {
	if patience == 0 || c.attempt == nil || len(c.hosts) == 1 {
		return func() {}
	}
	w := &silenceWatch{
		api: controlv1.NewControlClient(c.cc), attempt: c.attempt, current: c.current, hosts: slices.Clone(c.hosts), dial: c.remote.Dial,
	}
	return background(ctx, func(ctx context.Context) {
		for pause := patience / 2; sleep(ctx, pause); pause = probeInterval {
			w.probe(ctx, patience/2)
		}
	})
}

// unwatch ends the watch for the last stream of Watch.
func (c *Conn) unwatch() {
	if c.stopWatch != nil {
		c.stopWatch()
		c.stopWatch = nil
	}
}

// background starts run. stop cancels its context and waits for it.
func background(ctx context.Context, run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	return func() { cancel(); running.Wait() }
}

// A silenceWatch has copies of the fields of a Conn, which its owner continues to use.
type silenceWatch struct {
	api     controlv1.ControlClient
	attempt *attempt
	current int
	hosts   []Host
	dial    dialFunc
}

// probe returns when the manager answers or the connection breaks. After limit, it also asks all other managers.
func (w *silenceWatch) probe(ctx context.Context, limit time.Duration) {
	for at, h := range w.hosts {
		if at != w.current && h.Address != "" {
			defer background(ctx, func(ctx context.Context) { w.tryOther(ctx, at, limit) })()
		}
	}
	_, _ = w.api.ListManagers(rpc.Stale(ctx), &controlv1.ListManagersRequest{}) // a refusal is an answer too
}

// tryOther waits for pause, and then abandons the connection as soon as the host at answers, unless the
// manager has sent something meanwhile.
func (w *silenceWatch) tryOther(ctx context.Context, at int, pause time.Duration) {
	for ; ; pause = probeInterval {
		before := w.attempt.received.Load()
		silent := func() bool { return w.attempt.received.Load() == before }
		if !sleep(ctx, pause) {
			return
		}
		if silent() && w.answers(ctx, at) && silent() {
			w.attempt.abandon(at)
			return
		}
	}
}

// answers reports whether the host at answers on a new connection.
func (w *silenceWatch) answers(ctx context.Context, at int) bool {
	cc, _, err := newAttempt(ctx, w.hosts[at], w.attempt.who).connect(ctx, w.dial)
	if err == nil {
		_ = cc.Close() // no call is pending on it
	}
	return err == nil
}

// A countingConn counts the bytes that it receives.
type countingConn struct {
	net.Conn
	received *atomic.Int64
}

// Read implements [net.Conn].
func (c countingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.received.Add(int64(n))
	return n, err
}
