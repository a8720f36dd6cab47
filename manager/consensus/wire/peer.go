package wire

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/consensus"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

const (
	// helloTimeout limits the wait for a peer's hello message.
	helloTimeout = 5 * time.Second
	// probeTimeout limits the check whether an address refuses connections. probePause is
	// the pause between two attempts.
	probeTimeout = 300 * time.Millisecond
	probePause   = 5 * time.Millisecond
	// snapshotTimeout limits the sending of one snapshot.
	snapshotTimeout = 10 * time.Minute
	// leaveTimeout limits the sending of queued messages to a removed member.
	leaveTimeout = time.Second
)

// backoff has the delays before a stream is opened again.
var backoff = wait.Backoff{First: 50 * time.Millisecond, Max: time.Second}

// peer is the connection to one member.
type peer struct {
	t         *Transport
	id        uint64
	address   string
	wake      chan struct{}        // capacity 1: signals that there is something to send
	snaps     chan *raftpb.Message // capacity 1: raft sends one at a time
	leaving   chan struct{}        // closed when the member is removed
	reachable chan struct{}        // capacity 1: signals that the peer is reachable, so dial it now
	ended     chan struct{}        // closed when no more snapshots are sent
	stop      context.CancelFunc   // nil before the goroutines start; guarded by t.mu

	mu      sync.Mutex        // guards the fields below
	urgent  []*raftpb.Message // everything except appends and their responses
	appends []*raftpb.Message
	bytes   int
	up      bool
	err     error // why the last stream ended; nil while one is up
}

func newPeer(t *Transport, id uint64, address string) *peer {
	return &peer{
		t: t, id: id, address: address, wake: make(chan struct{}, 1), snaps: make(chan *raftpb.Message, 1),
		reachable: make(chan struct{}, 1), leaving: make(chan struct{}), ended: make(chan struct{}),
	}
}

// shutdown stops the peer's goroutines. The caller must hold t.mu.
func (p *peer) shutdown() {
	if p.stop != nil {
		p.stop()
	}
}

// leave stops the peer's goroutines after the queued messages are sent. The caller must
// hold t.mu. The last message informs a removed member of its removal. Without it the
// member would continue until it notices that no member answers.
func (p *peer) leave() {
	close(p.leaving)
	if p.stop != nil {
		time.AfterFunc(leaveTimeout, p.stop)
	}
}

func (p *peer) isUp() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.up
}

// retryNow ends the delay before the next dial. A peer that opens a stream to this member is
// reachable, and may need this member's vote immediately.
func (p *peer) retryNow() {
	wait.Notify(p.reachable)
}

// send queues m. If m is dropped, send reports this to raft where raft needs it.
func (p *peer) send(m *raftpb.Message, h consensus.Handler) {
	if m.GetType() == raftpb.MsgSnap {
		select {
		case p.snaps <- m:
		default:
			reportLost(m, h)
		}
		select {
		case <-p.ended: // runSnapshots may have ended after Send found p, and then does not take m
			p.dropSnapshot(h)
		default:
		}
		return
	}
	if !p.queue(m) {
		reportLost(m, h)
	}
}

// reportLost reports a dropped message to raft if raft needs to know. Raft sends nothing else
// to a member while it believes that a snapshot is being sent to it.
func reportLost(m *raftpb.Message, h consensus.Handler) {
	switch {
	case h == nil:
	case m.GetType() == raftpb.MsgSnap:
		h.ReportSnapshot(m.GetTo(), false)
	case m.GetType() == raftpb.MsgApp:
		h.ReportUnreachable(m.GetTo())
	}
}

// dropSnapshot reports the queued snapshot, if there is one, as not sent.
func (p *peer) dropSnapshot(h consensus.Handler) {
	select {
	case m := <-p.snaps:
		reportLost(m, h)
	default:
	}
}

func (p *peer) queue(m *raftpb.Message) bool {
	n := size(m)
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.up || len(p.urgent)+len(p.appends) >= queueCount || p.bytes > 0 && p.bytes+n > queueBytes {
		return false
	}
	p.bytes += n
	if isUrgent(m.GetType()) {
		p.urgent = append(p.urgent, m)
	} else {
		p.appends = append(p.appends, m)
	}
	return true
}

// size returns the approximate size of m on the wire.
func size(m *raftpb.Message) int {
	n := 64
	for _, e := range m.GetEntries() {
		n += len(e.GetData()) + 24
	}
	return n
}

// isUrgent reports whether messages of type t are sent before appends. Heartbeats and votes
// must not wait, because their delay would cause elections.
func isUrgent(t raftpb.MessageType) bool {
	switch t {
	case raftpb.MsgApp, raftpb.MsgAppResp:
		return false
	default:
		return true
	}
}

// take removes and returns queued messages, up to the size of a frame.
func (p *peer) take() []*raftpb.Message {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []*raftpb.Message
	total := 0
	for _, from := range []*[]*raftpb.Message{&p.urgent, &p.appends} {
		for len(*from) > 0 && (len(out) == 0 || total+size((*from)[0]) <= frameBytes) {
			out, total = append(out, (*from)[0]), total+size((*from)[0])
			*from = (*from)[1:]
		}
	}
	p.bytes -= total
	return out
}

// frame encodes queued messages, up to the size of a frame. It runs on the sending
// goroutine, to relieve the one that steps the core.
func (p *peer) frame() ([][]byte, error) {
	var out [][]byte
	for _, m := range p.take() {
		data, err := proto.Marshal(m)
		if err != nil {
			return nil, fmt.Errorf("encode a message: %w", err)
		}
		out = append(out, data)
	}
	return out, nil
}

// setUp marks the peer's stream as up.
func (p *peer) setUp() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.up, p.err = true, nil
}

// setDown marks the peer's stream as down, and drops the queued messages.
func (p *peer) setDown(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.up, p.err = false, err
	p.urgent, p.appends, p.bytes = nil, nil, 0
}

func (p *peer) lastError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}

// run keeps a stream to the peer open until ctx ends or the peer is removed.
func (p *peer) run(ctx context.Context, h consensus.Handler) {
	delay := backoff.First
	logged := loggedErrors{}
	var probe sync.WaitGroup // runs beside the next stream, because probing a live process takes a while
	defer probe.Wait()
	for ctx.Err() == nil {
		wasUp, err := p.stream(ctx)
		p.setDown(err)
		if ctx.Err() != nil || p.isLeaving() {
			p.stop() // stops the goroutine that sends snapshots
			return
		}
		h.ReportUnreachable(p.id)
		p.t.returnToRecord(p)
		if wasUp {
			delay, logged = backoff.First, loggedErrors{}
			probe.Go(func() {
				if p.portClosed(ctx) {
					h.PeerGone(p.id)
				}
			})
		}
		if err != nil && logged.isNew(err) {
			p.t.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "stream to member failed, reconnecting", slog.String("member", fmt.Sprintf("%016x", p.id)), slog.String("addr", p.address), slog.Any("err", err))
		}
		select {
		case <-ctx.Done():
		case <-p.leaving:
			p.stop()
			return
		case <-p.reachable:
			delay = backoff.First
		case <-time.After(delay/2 + rand.N(delay)):
			delay = backoff.Next(delay)
		}
	}
}

// isLeaving reports whether the member was removed.
func (p *peer) isLeaving() bool {
	select {
	case <-p.leaving:
		return true
	default:
		return false
	}
}

// portClosed reports whether the peer's host refuses connections to its port. Then its
// process is dead; a hung process or an unreachable host would not answer. A dying
// process closes its connections and its port in any order, so refuses repeats the check
// until the result is clear.
func (p *peer) portClosed(ctx context.Context) bool {
	ctx, stop := context.WithTimeout(ctx, probeTimeout)
	defer stop()
	for {
		c, err := p.t.cfg.Probe(ctx, p.address)
		switch {
		case errors.Is(err, syscall.ECONNREFUSED):
			return true
		case errors.Is(err, syscall.ECONNRESET): // the port was closed during the connection attempt
		case err != nil || staysOpen(ctx, c):
			return false
		}
		if !wait.Sleep(ctx, probePause) {
			return false
		}
	}
}

// staysOpen reports whether the process at the other end of c keeps the connection open
// until ctx ends. The port of a dying process may accept a connection and then break it.
func staysOpen(ctx context.Context, c net.Conn) bool {
	defer c.Close() // no data was sent on it
	deadline, _ := ctx.Deadline()
	if err := c.SetReadDeadline(deadline); err != nil {
		return false
	}
	_, err := c.Read(make([]byte, 1))
	return err == nil || errors.Is(err, os.ErrDeadlineExceeded)
}

// stream opens a stream and sends on it until it breaks. up is true if the hello messages
// were exchanged.
func (p *peer) stream(ctx context.Context) (up bool, err error) {
	conn, err := p.t.cfg.Dial(ctx, p.id, p.address)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s, err := raftv1.NewRaftClient(conn).Stream(ctx)
	if err != nil {
		return false, err
	}
	if err := p.exchangeHello(s, cancel); err != nil {
		return false, err
	}
	p.setUp()
	wait.Notify(p.wake)
	select {
	case <-p.reachable: // discard signals from before this stream
	default:
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel(nil)
	wg.Go(func() { // the peer sends nothing more; Recv returns when the stream ends
		_, err := s.Recv()
		cancel(fmt.Errorf("stream ended: %w", err))
	})
	for {
		leaving := false
		select {
		case <-ctx.Done():
			return true, context.Cause(ctx)
		case <-p.leaving:
			leaving = true
		case <-p.wake:
		}
		if err := p.sendAll(s); err != nil {
			return true, err
		}
		if leaving {
			err := s.CloseSend()
			<-ctx.Done() // the peer has received everything, or leaveTimeout is over
			return true, err
		}
	}
}

// sendAll sends all queued messages.
func (p *peer) sendAll(s grpc.BidiStreamingClient[raftv1.StreamRequest, raftv1.StreamResponse]) error {
	for {
		msgs, err := p.frame()
		if err != nil || len(msgs) == 0 {
			return err
		}
		if err := s.Send(&raftv1.StreamRequest{Messages: msgs, Silent: p.t.cfg.Silent()}); err != nil {
			return fmt.Errorf("send: %w", err)
		}
	}
}

// exchangeHello exchanges hello messages.
func (p *peer) exchangeHello(s grpc.BidiStreamingClient[raftv1.StreamRequest, raftv1.StreamResponse], cancel context.CancelCauseFunc) error {
	timer := time.AfterFunc(helloTimeout, func() { cancel(fmt.Errorf("no hello within %v", helloTimeout)) })
	defer timer.Stop()
	if err := s.Send(&raftv1.StreamRequest{Hello: p.t.cfg.Hello(), From: p.t.cfg.RaftID, To: p.id, Address: p.t.cfg.Address}); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("send hello: %w", err)
	}
	answer, err := s.Recv()
	if err != nil {
		return fmt.Errorf("wait for hello: %w", err)
	}
	if err := p.t.checkHello(p.id, answer.GetHello()); err != nil {
		return err
	}
	p.t.setAnswering(p, answer.GetHello().GetBoot())
	return nil
}

// runSnapshots sends snapshots to the peer, one at a time.
func (p *peer) runSnapshots(ctx context.Context, h consensus.Handler) {
	defer p.dropSnapshot(h)
	defer close(p.ended)
	for {
		select {
		case <-ctx.Done():
			return
		case m := <-p.snaps:
			err := p.sendSnapshot(ctx, h, m)
			h.ReportSnapshot(p.id, err == nil)
			if err != nil && ctx.Err() == nil {
				p.t.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "sending a snapshot failed, will retry", slog.String("member", fmt.Sprintf("%016x", p.id)),
					slog.Uint64("index", m.GetSnapshot().GetMetadata().GetIndex()), slog.Any("err", err))
			}
		}
	}
}

func (p *peer) sendSnapshot(ctx context.Context, h consensus.Handler, m *raftpb.Message) (err error) {
	ctx, stop := context.WithTimeout(ctx, snapshotTimeout)
	defer stop()
	file, err := h.OpenSnapshot(m)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	data, err := proto.Marshal(m)
	if err != nil {
		return fmt.Errorf("encode snapshot message: %w", err)
	}
	conn, err := p.t.cfg.Dial(ctx, p.id, p.address)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	s, err := raftv1.NewRaftClient(conn).Snapshot(ctx)
	if err != nil {
		return err
	}
	return sendFile(s, data, file)
}

// sendFile sends the message, then the file. If the stream breaks, CloseAndRecv returns the
// cause.
func sendFile(s grpc.ClientStreamingClient[raftv1.SnapshotRequest, raftv1.SnapshotResponse], message []byte, file io.Reader) error {
	err := s.Send(&raftv1.SnapshotRequest{Message: message})
	if err == nil {
		err = eachChunk(file, func(chunk []byte) error { return s.Send(&raftv1.SnapshotRequest{Chunk: chunk}) })
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	_, err = s.CloseAndRecv()
	return err
}

// eachChunk calls send with the chunks of a file, until send returns an error.
func eachChunk(file io.Reader, send func([]byte) error) error {
	for {
		buf := make([]byte, chunkBytes) // a new buffer each time: gRPC may keep it
		n, err := io.ReadFull(file, buf)
		if n > 0 {
			if err := send(buf[:n]); err != nil {
				return err
			}
		}
		switch {
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return nil
		case err != nil:
			return fmt.Errorf("read state: %w", err)
		}
	}
}
