package session

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// streamEvent is the kind of an event that a stream sends to the client's loop.
type streamEvent uint8

const (
	welcomed    streamEvent = iota // the manager has sent its hello
	confirmed                      // the leader has confirmed another heartbeat
	unconfirmed                    // a heartbeat has waited for a third of the lease, or the manager is silent
	ended                          // the stream has ended with err
)

// event is an event of one stream.
type event struct {
	stream *managerStream
	kind   streamEvent
	err    error
}

// A managerStream is one stream to one manager. It has three goroutines: run receives, and starts
// watchManager and send, which alone writes to the stream.
type managerStream struct {
	client  *Client
	manager *cav1.Manager
	// certificate is the number of the certificate that was current when the stream was
	// dialled.
	certificate uint64
	stop        context.CancelFunc
	done        chan struct{} // closed when run has returned

	wake          chan struct{}         // there is something new to send
	farewell      chan modelv1.Farewell // the last message to send
	helloReceived chan struct{}         // closed when the manager has sent its hello
	periodReset   chan struct{}         // capacity 1: restarts the heartbeat period
	heartbeatNow  chan struct{}         // capacity 1: the next heartbeat must not wait for its period
	heartbeats    *heartbeats
	// farewellCommitted is true if the managers have committed the farewell. It is set
	// before done is closed.
	farewellCommitted bool
	// conn has the stream. It is set before helloReceived is closed. The loop closes it after the end of the stream.
	conn *grpc.ClientConn
	// receivedAt is the time of the last message. It is set before helloReceived is closed.
	receivedAt atomic.Pointer[time.Time]
	// hasApplied is true if the worker has applied assignments of this stream.
	hasApplied atomic.Bool

	// parts holds the received parts of an incomplete set, and networks the network state that
	// the manager has sent. Only run's goroutine uses them.
	parts    []*dispatchv1.Assignments
	networks *dispatchv1.NetworkState

	mu      sync.Mutex // guards the fields below; held for memory only
	batches []sentBatch
}

// sentBatch maps the sequence of a sent batch of reports to its last outbox entry.
type sentBatch struct{ sequence, number uint64 }

func (c *Client) newStream(m *cav1.Manager, stop context.CancelFunc) *managerStream {
	return &managerStream{
		client: c, manager: m, certificate: c.certificate(), stop: stop, done: make(chan struct{}),
		wake: c.outbox.listen(), farewell: make(chan modelv1.Farewell),
		helloReceived: make(chan struct{}), periodReset: make(chan struct{}, 1), heartbeatNow: make(chan struct{}, 1),
		heartbeats: newHeartbeats(),
	}
}

// run opens the stream and serves it until it ends, and returns the reason. timeout
// limits the wait for the manager's hello.
func (ms *managerStream) run(ctx context.Context, timeout time.Duration) error {
	defer close(ms.done)
	defer ms.client.outbox.unlisten(ms.wake)
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	late := time.AfterFunc(timeout, func() {
		stop(fmt.Errorf("no answer within %v", timeout))
	})
	defer late.Stop()

	if ms.conn == nil {
		var err error
		if ms.conn, err = ms.client.cfg.Dial(ctx, ms.manager); err != nil {
			return err
		}
	}
	stream, open, err := ms.open(ctx, ms.conn)
	if err != nil {
		return cause(ctx, err)
	}
	var sending sync.WaitGroup
	defer sending.Wait()
	defer stop(nil)
	sending.Go(func() {
		if err := ms.send(ctx, stream, open); err != nil {
			stop(fmt.Errorf("send: %w", err))
		}
	})
	sending.Go(func() { ms.watchManager(ctx, ms.conn) })
	return cause(ctx, ms.receive(ctx, stream, late))
}

// disconnect closes the connection of a stream that has ended. It ignores nil.
func (ms *managerStream) disconnect() {
	if ms != nil && ms.conn != nil {
		_ = ms.conn.Close() // fails only if it is closed
	}
}

// cause returns the reason with which ctx was cancelled, if there is one, else err.
func cause(ctx context.Context, err error) error {
	if why := context.Cause(ctx); why != nil && !errors.Is(why, context.Canceled) {
		return why
	}
	return err
}

type stream = grpc.BidiStreamingClient[dispatchv1.SessionRequest, dispatchv1.SessionResponse]

// open draws a session counter and opens the stream. The caller sends the returned
// message first.
func (ms *managerStream) open(ctx context.Context, conn *grpc.ClientConn) (stream, *dispatchv1.Open, error) {
	w := ms.client.cfg.Worker
	session, err := w.NextSession()
	if err != nil {
		return nil, nil, err
	}
	s, err := dispatchv1.NewDispatchClient(conn).Session(ctx)
	if err != nil {
		return nil, nil, err
	}
	history, index := w.Position()
	hello := proto.CloneOf(ms.client.cfg.Hello)
	hello.History = history.Bytes()
	return s, &dispatchv1.Open{
		Hello: hello, Session: session, History: history.Bytes(), Index: index,
		ManagersIndex: w.Managers().GetIndex(),
	}, nil
}

// endError is the error for a session that the manager ended.
type endError struct{ end *dispatchv1.SessionEnd }

func (e endError) Error() string {
	message := e.end.GetMessage()
	if message == "" {
		message = e.end.GetReason().String()
	}
	return "the manager ended the session: " + message
}

// receive handles the manager's messages until the stream ends.
func (ms *managerStream) receive(ctx context.Context, s stream, late *time.Timer) error {
	greeted, complete := false, false
	for {
		m, err := s.Recv()
		switch {
		case errors.Is(err, io.EOF):
			return errors.New("the manager closed the session")
		case err != nil:
			if isRefusal(err) {
				ms.reportRevoked(err)
			}
			return err
		}
		ms.receivedAt.Store(new(time.Now()))
		if !greeted {
			if err := ms.handleWelcome(ctx, m.GetParameters(), m.GetEnd()); err != nil {
				return err
			}
			greeted = true
			late.Stop()
		}
		if a := m.GetAssignments(); a != nil {
			if complete = complete || a.GetComplete(); !complete {
				return errors.New("the manager sent an increment before a complete set")
			}
		}
		if err := ms.handle(ctx, m); err != nil {
			return err
		}
	}
}

// reportRevoked reports that the manager refuses this node, unless the node has renewed its
// certificate since it opened the stream: the next stream shows whether the new one is valid.
func (ms *managerStream) reportRevoked(refusal error) {
	if ms.certificate == ms.client.certificate() {
		ms.client.cfg.OnRevoked(refusal)
	}
}

// isRefusal reports whether a manager refuses every session of this node, because its
// record or certificate is not valid.
func isRefusal(err error) bool {
	for _, e := range []error{err, errgrpc.ToNative(err)} {
		if errdefs.IsPermissionDenied(e) || errdefs.IsUnauthorized(e) {
			return true
		}
	}
	return false
}

// handleWelcome checks the manager's first message: its hello, or the end of the session.
func (ms *managerStream) handleWelcome(ctx context.Context, params *dispatchv1.SessionParameters, end *dispatchv1.SessionEnd) error {
	if params == nil {
		if end != nil {
			return nil // handle returns the reason
		}
		return errors.New("the manager's first message is not a welcome")
	}
	if got, want := params.GetHello().GetCluster(), ms.client.cfg.Hello.GetCluster(); string(got) != string(want) {
		return fmt.Errorf("the manager belongs to another cluster (%x, want %x)", got, want)
	}
	ms.applyTimings(params)
	close(ms.helloReceived)
	ms.client.sendEvent(ctx, event{stream: ms, kind: welcomed})
	return nil
}

// applyTimings applies the heartbeat period and lease that the manager sends: in its welcome, and
// again when the cluster's settings change.
func (ms *managerStream) applyTimings(params *dispatchv1.SessionParameters) {
	ms.heartbeats.set(time.Duration(params.GetHeartbeatPeriod()), time.Duration(params.GetLease()), time.Now())
	ms.resetPeriod()
}

// resetPeriod restarts the heartbeat period.
func (ms *managerStream) resetPeriod() {
	select {
	case ms.periodReset <- struct{}{}:
	default: // a restart is already pending
	}
}

// handle handles one message, unless another stream is the current one.
func (ms *managerStream) handle(ctx context.Context, m *dispatchv1.SessionResponse) error {
	c := ms.client
	if err := ctx.Err(); err != nil {
		return err
	}
	if m.GetParameters() != nil {
		ms.applyTimings(m.GetParameters())
	}
	if m.GetWantsHeartbeat() {
		notify(ms.heartbeatNow)
	}
	if m.GetManagers() != nil {
		if err := c.keepManagers(ctx, m.GetManagers()); err != nil {
			return err
		}
	}
	if part := m.GetAssignmentsPart(); part != nil {
		ms.parts = append(ms.parts, part)
	}
	if a := m.GetAssignments(); a != nil {
		a, err := joinParts(ms.parts, a)
		if err != nil {
			return err
		}
		ms.parts = nil
		ms.mergeNetworks(a)
		if _, lost := ms.heartbeats.lastAlive(time.Now()); lost {
			c.holdTasks(ctx)
			notify(ms.heartbeatNow)
		}
		_, lease := ms.heartbeats.timings()
		if err := c.cfg.Worker.Apply(ctx, a, lease); err != nil {
			return err
		}
		ms.hasApplied.Store(true)
		if err := c.keepManagers(ctx, nil); err != nil {
			return err
		}
	}
	if m.GetHeartbeat() != 0 && ms.heartbeats.confirm(m.GetHeartbeat()) {
		at, _ := ms.heartbeats.lastAlive(time.Now())
		c.releaseTasks(at)
		ms.renewLease(m.GetExclusive())
		c.sendEvent(ctx, event{stream: ms, kind: confirmed})
		if ms.heartbeats.allConfirmed() {
			ms.resetPeriod()
		}
	}
	if m.GetReports() != 0 {
		ms.acknowledge(ctx, m.GetReports())
	}
	if m.GetDesired() != nil {
		c.cfg.OnDesiredState(m.GetDesired())
	}
	if m.GetSpareImages() != nil {
		c.cfg.OnSpareImages(m.GetSpareImages())
	}
	for _, r := range m.GetDials() {
		c.cfg.OnDial(r)
	}
	if end := m.GetEnd(); end != nil {
		if end.GetReason() == dispatchv1.SessionEnd_REASON_REVOKED {
			ms.reportRevoked(errors.New(end.GetMessage()))
		}
		if end.GetReason() == dispatchv1.SessionEnd_REASON_CLONE {
			c.cfg.OnClone(end.GetMessage())
		}
		return endError{end}
	}
	if ms.farewellCommitted = m.GetFarewellCommitted(); ms.farewellCommitted {
		return errFarewellCommitted
	}
	return nil
}

// renewLease passes on the lease that the node got with the newest confirmed heartbeat. It ignores a lease before the
// worker has applied assignments of this stream: until then, the worker may follow an earlier history of the cluster.
func (ms *managerStream) renewLease(lease *dispatchv1.ExclusiveLease) {
	if lease == nil || !ms.hasApplied.Load() {
		return
	}
	start := ms.heartbeats.leaseStart()
	ms.client.cfg.OnLease(exec.Lease{
		Stop: start + time.Duration(lease.GetStopAfter()), Kill: start + time.Duration(lease.GetKillAfter()), Ended: lease.GetEnded(),
	})
}

// joinParts joins the parts of a complete set; last is its last part.
func joinParts(parts []*dispatchv1.Assignments, last *dispatchv1.Assignments) (*dispatchv1.Assignments, error) {
	if len(parts) == 0 {
		return last, nil
	}
	if !last.GetComplete() {
		return nil, errors.New("the manager sent an increment between the parts of a complete set")
	}
	for _, part := range parts {
		if part.GetIndex() != last.GetIndex() || !bytes.Equal(part.GetHistory(), last.GetHistory()) {
			return nil, fmt.Errorf("the manager sent parts of two sets, of index %d and %d", part.GetIndex(), last.GetIndex())
		}
		last.Templates = append(last.Templates, part.GetTemplates()...)
		last.Put = append(last.Put, part.GetPut()...)
		last.Files = append(last.Files, part.GetFiles()...)
		if list := part.GetVolumeAttachments().GetAttachments(); len(list) > 0 {
			last.VolumeAttachments = &dispatchv1.AssignedAttachments{Attachments: append(last.GetVolumeAttachments().GetAttachments(), list...)}
		}
		if part.GetNetworks() != nil {
			if last.GetNetworks() == nil {
				last.Networks = &dispatchv1.NetworkState{}
			}
			proto.Merge(last.GetNetworks(), part.GetNetworks())
		}
	}
	return last, nil
}

// acknowledge records that all batches up to sequence are committed.
func (ms *managerStream) acknowledge(ctx context.Context, sequence uint64) {
	ms.mu.Lock()
	n, number := 0, uint64(0)
	for n < len(ms.batches) && ms.batches[n].sequence <= sequence {
		number = ms.batches[n].number
		n++
	}
	ms.batches = ms.batches[n:]
	ms.mu.Unlock()
	if n == 0 {
		return
	}
	for task, status := range ms.client.outbox.acknowledged(number) {
		ms.client.cfg.Worker.Acknowledge(ctx, task, status)
	}
}

// welcomed reports whether the stream exists and its manager has sent its hello.
func (ms *managerStream) welcomed() bool {
	if ms == nil {
		return false
	}
	select {
	case <-ms.helloReceived:
		return true
	default:
		return false
	}
}

// sendEvent sends an event to the client's loop, unless the stream ends first.
func (c *Client) sendEvent(ctx context.Context, e event) {
	select {
	case c.events <- e:
	case <-ctx.Done():
	}
}

// nodeOf returns a manager's short node id, or its address, for log records.
func nodeOf(m *cav1.Manager) string {
	n, err := id.FromBytes(m.GetNode())
	if err != nil || n.IsZero() {
		return m.GetAddress()
	}
	return n.Short()
}
