package dispatch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/featurelevel"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// catchUpTimeout is how long a session waits until this replica has the assignments that its
// agent has already applied.
const catchUpTimeout = 2 * time.Second

// A session is one node's open stream to this manager.
type session struct {
	node    id.ID
	boot    []byte
	address string
	// certGeneration is the generation of the certificate from the TLS handshake.
	certGeneration uint64

	// The mutex of sessions guards the following fields.
	counter     uint64
	previous    *session // the session that this one replaces once it is counted; or nil
	heartbeat   uint64
	heartbeatAt time.Time
	clockAhead  time.Duration // the node's clock minus this manager's, at the last heartbeat
	description *modelv1.NodeDescription
	described   bool // the current leader has the description
	farewell    modelv1.Farewell
	leaving     bool // the agent waits for the acknowledgement of its announcement
	stopping    bool // the host shuts down
	// conditions has the conditions that the agent reported.
	conditions     []*modelv1.NodeCondition
	conditionsSent bool // to the current leader
	progress       appliedIndex
	// applied is the index of the cluster state up to which the agent has applied everything that
	// concerns its node; 0 if it is not known.
	applied uint64

	// complete is the index of the cluster state up to which the agent was sent everything.
	complete atomic.Uint64
	// sent is the index of the newest sent assignments. It is 0 if the agent does not
	// report what it has applied.
	sent atomic.Uint64

	// slots limits the uncommitted batches of reports. Each batch takes one slot.
	slots chan struct{}

	mu        sync.Mutex                 // guards the fields below
	confirmed uint64                     // the newest confirmed heartbeat
	exclusive *dispatchv1.ExclusiveLease // of the newest confirmed heartbeat
	committed uint64                     // the sequence number of the newest committed batch of reports
	acked     uint64                     // the last acknowledged value of committed
	ackNow    bool                       // send the acknowledgement even without another message
	ended     *dispatchv1.SessionEnd
	// announcementCommitted is true if the agent is to receive the acknowledgement of its
	// announcement.
	announcementCommitted bool
	dials                 []*dispatchv1.DialRequest // not sent yet

	wake chan struct{} // capacity 1: there is something to send to the agent
}

// nextLiveness returns the liveness message for the leader. It includes the description and the
// conditions if the leader does not have them.
func (x *session) nextLiveness(now time.Time) *dispatchv1.Liveness {
	v := x.liveness(now)
	if x.described {
		v.Description = nil
	}
	x.described = true
	if !x.conditionsSent {
		v.Conditions, x.conditionsSent = x.allConditions(), true
	}
	return v
}

// endLiveness returns the liveness message for a session that has ended.
func (x *session) endLiveness(now time.Time) *dispatchv1.Liveness {
	v := x.liveness(now)
	v.Ended, v.Description = true, nil
	return v
}

func (x *session) liveness(now time.Time) *dispatchv1.Liveness {
	return &dispatchv1.Liveness{
		Node: x.node.Bytes(), Boot: x.boot, Session: x.counter, Heartbeat: x.heartbeat,
		Age: int64(now.Sub(x.heartbeatAt)), Farewell: x.farewell, Stopping: x.stopping,
		Description: x.description, ObservedAddress: x.address, Shown: x.certGeneration, ClockAhead: int64(x.clockAhead),
		Applied: x.applied,
	}
}

// aheadOf returns the difference between a node's clock and now, or 0 if clock is 0.
func aheadOf(clock int64, now time.Time) time.Duration {
	if clock == 0 {
		return 0
	}
	return time.Unix(0, clock).Sub(now)
}

// confirm records a confirmed heartbeat and wakes the sender.
func (x *session) confirm(ack *dispatchv1.HeartbeatAck) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if ack.GetHeartbeat() >= x.confirmed {
		x.confirmed, x.exclusive = ack.GetHeartbeat(), ack.GetExclusive()
	}
	notify(x.wake)
}

// commit records a committed batch of reports. The acknowledgement goes with the next
// message, or flushAcks requests one.
func (x *session) commit(sequence uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.committed = max(x.committed, sequence)
}

// flushAcks requests a message for unsent acknowledgements.
func (x *session) flushAcks() {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.committed > x.acked {
		x.ackNow = true
		notify(x.wake)
	}
}

// end asks the agent to connect to another manager. Only the first reason is sent.
func (x *session) end(why dispatchv1.SessionEnd_Reason, words string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.ended == nil {
		x.ended = &dispatchv1.SessionEnd{Reason: why, Words: words}
	}
	notify(x.wake)
}

// Session serves one node until its stream ends.
func (s *Server) Session(stream dispatchv1.Dispatch_SessionServer) error {
	ctx := stream.Context()
	caller, ok := rpc.FromContext(ctx)
	if !ok || caller.Node.IsZero() {
		return rpc.Errorf(errdefs.ErrPermissionDenied, "open session: caller is not a node")
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	if err := sanitize(first); err != nil {
		return fmt.Errorf("open session of node %s: %w", caller.Node, err)
	}
	open := first.GetOpen()
	if open == nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "open session of node %s: the first message has no open request", caller.Node)
	}
	if !s.cfg.Raft.InContact() {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "open session of node %s: this manager is out of contact with the quorum", caller.Node), "the agent tries the other managers automatically")
	}
	if end := s.catchUp(ctx, open); end != nil {
		return stream.Send(&dispatchv1.SessionResponse{End: end})
	}
	if s.cfg.Store.Snapshot().Cluster().GetFips() && !open.GetHello().GetFips() {
		return rpc.RefuseFIPS(fmt.Sprintf("open session of node %s", caller.Node))
	}
	if end := s.cloneEnd(caller.Node, open); end != nil {
		return stream.Send(&dispatchv1.SessionResponse{End: end})
	}
	x := &session{
		node: caller.Node, boot: open.GetHello().GetBoot(), counter: open.GetSession(), address: caller.Address, certGeneration: caller.Identity.Generation,
		heartbeat: first.GetHeartbeat(), heartbeatAt: time.Now(), description: first.GetDescription(), stopping: first.GetStopping(),
		conditions: first.GetConditions().GetConditions(),
		slots:      make(chan struct{}, maxPendingBatches), wake: make(chan struct{}, 1),
	}
	x.clockAhead = aheadOf(first.GetClock(), x.heartbeatAt)
	if why := s.sessions.begin(x); why != "" {
		return stream.Send(&dispatchv1.SessionResponse{End: &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_REPLACED, Words: why}})
	}
	defer func() { s.sessions.finish(x, time.Now()) }()
	if first.GetReports() != nil {
		x.slots <- struct{}{}
		s.sessions.report(x, first.GetReports())
	}
	return s.serve(ctx, stream, x, open)
}

// catchUp waits until this replica has all entries that were committed before the call.
// It returns an error message for the agent if that fails, or if the agent has applied a
// newer index.
func (s *Server) catchUp(ctx context.Context, open *dispatchv1.Open) *dispatchv1.SessionEnd {
	ctx, stop := context.WithTimeout(ctx, catchUpTimeout)
	defer stop()
	if err := s.cfg.Raft.Barrier(ctx); err != nil {
		return &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_BEHIND, Words: fmt.Sprintf("this manager cannot confirm that its state is current: %v", err)}
	}
	snap := s.cfg.Store.Snapshot()
	if string(open.GetHistory()) == string(snap.Cluster().GetHistory()) && snap.Index() < open.GetIndex() {
		return &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_BEHIND,
			Words: fmt.Sprintf("this manager is at index %d, the node has applied %d", snap.Index(), open.GetIndex())}
	}
	return nil
}

// cloneEnd rejects one of two machines with the same identity while the other one has a
// session. Otherwise they would replace each other's sessions all the time.
func (s *Server) cloneEnd(node id.ID, open *dispatchv1.Open) *dispatchv1.SessionEnd {
	status := s.cfg.Store.Snapshot().Node(node).GetStatus()
	if len(status.GetTwinBoot()) == 0 || status.GetState() != modelv1.NodeState_NODE_STATE_READY ||
		bytes.Equal(status.GetBoot(), open.GetHello().GetBoot()) {
		return nil
	}
	return &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_REPLACED, Words: status.GetMessage()}
}

// errEnded means that the manager ended the session.
var errEnded = errors.New("session ended")

// serve runs both directions until one of them ends. It does not wait for the reader:
// gRPC cancels the stream when Session returns, and that ends the reader.
func (s *Server) serve(ctx context.Context, stream dispatchv1.Dispatch_SessionServer, x *session, open *dispatchv1.Open) error {
	reader := make(chan error, 1)
	go func() { reader <- s.receiveRequests(ctx, stream, x) }()
	err := s.sendResponses(ctx, stream, x, open, reader)
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, errEnded) {
		return err
	}
	return nil
}

// receiveRequests handles the agent's messages.
func (s *Server) receiveRequests(ctx context.Context, stream dispatchv1.Dispatch_SessionServer, x *session) error {
	for {
		req, err := stream.Recv()
		if err != nil {
			return err
		}
		if err := sanitize(req); err != nil {
			return fmt.Errorf("session of node %s: %w", x.node, err)
		}
		if req.GetHeartbeat() > 0 {
			s.sessions.heartbeat(x, req, s.heartbeatDelay(), time.Now())
			if s.cfg.Store.Snapshot().HasNextKeys() {
				notify(x.wake) // to update x.complete, also if there is nothing to send
			}
		}
		if req.GetDescription() != nil {
			s.sessions.describe(x, req.GetDescription())
		}
		if req.GetConditions() != nil {
			s.sessions.setConditions(x, req.GetConditions())
		}
		if req.GetStopping() {
			s.sessions.stopping(x)
		}
		if req.GetFarewell() != modelv1.Farewell_FAREWELL_UNSPECIFIED {
			s.sessions.announceStop(x, req.GetFarewell(), time.Now())
		}
		if req.GetReports() != nil {
			select {
			case x.slots <- struct{}{}:
			case <-ctx.Done():
				return ctx.Err()
			}
			s.sessions.report(x, req.GetReports())
		}
	}
}

// sendResponses sends assignments and confirmations to the agent until the reader ends.
func (s *Server) sendResponses(ctx context.Context, stream dispatchv1.Dispatch_SessionServer, x *session, open *dispatchv1.Open, reader <-chan error) error {
	w := s.watchNode(x.node, x.node)
	defer func() { w.Close() }()
	n := s.networks.Open(x.node, open.GetHello().GetFeatureLevel(), x.wake)
	defer n.Close()
	v := &sessionWriter{
		session: x, networks: n, work: newAssignedWork(x.node, &s.templates, open.GetHello().GetFeatureLevel()), parameters: s.sessionParameters, slowHeartbeats: s.sessions.slowHeartbeats.Load, heldManagers: open.GetManagersIndex(),
		heldHistory: open.GetHistory(),
	}
	list, listed := s.managers.get()
	complete, allNodes := s.cfg.Store.WatchedIndex(), false
	resp := v.compose(n.Refresh(nil, true), list, nil, true)
	for {
		if resp != nil {
			ended, counted := resp.GetEnd() != nil || resp.GetFarewellCommitted(), resp.GetHeartbeat() != 0
			if err := sendResponse(stream, resp, x, open.GetHello().GetFeatureLevel()); err != nil {
				return err
			}
			if ended {
				return errEnded
			}
			if counted {
				s.sessions.confirmed(x)
			}
		}
		x.complete.Store(complete)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-reader:
			if !errors.Is(err, io.EOF) || !s.sessions.isLeaving(x) {
				return err
			}
			reader = nil // the agent waits for the acknowledgement of its announcement
		case <-x.wake:
		case <-w.C():
		case <-listed:
		}
		list, listed = s.managers.get()
		complete = s.cfg.Store.WatchedIndex() // before the changes are read
		changes, reset := w.Take()
		snap := n.Refresh(changes, reset)
		if !allNodes && isWitness(snap, x.node) { // it needs the certificates of all members
			w.Close()
			w, allNodes = s.watchNode(x.node, id.ID{}), true
			complete, changes, reset = s.cfg.Store.WatchedIndex(), nil, true
			snap = n.Refresh(nil, true)
		}
		if reset || slices.ContainsFunc(changes, func(c store.Change) bool { return c.Kind == logv1.Kind_KIND_NODE }) {
			s.sessions.recorded(x, snap)
		}
		resp = v.compose(snap, list, changes, reset)
	}
}

// watchNode returns a watch for what a node gets. records is the node whose record the watch covers, or zero for all.
func (s *Server) watchNode(node, records id.ID) *store.Watch {
	return s.cfg.Store.Watch(store.KeyAssignmentsOfNode(node),
		store.Key{Kind: logv1.Kind_KIND_NODE, ID: records}, store.Key{Kind: logv1.Kind_KIND_CLUSTER}, store.Key{Kind: logv1.Kind_KIND_MEMBER})
}

// sendResponse sends resp to x's agent, in several messages if necessary. An agent of
// feature level 1 does not report what it has applied, so the manager does not check its
// progress.
func sendResponse(stream dispatchv1.Dispatch_SessionServer, resp *dispatchv1.SessionResponse, x *session, agentLevel uint32) error {
	index := resp.GetAssignments().GetIndex()
	for _, part := range divideResponse(resp, agentLevel) {
		if err := stream.Send(part); err != nil {
			return err
		}
	}
	if index != 0 && agentLevel >= featurelevel.Second {
		x.sent.Store(index)
	}
	return nil
}

// sessionParameters returns the first message of a session, without the heartbeat period.
func (s *Server) sessionParameters() *dispatchv1.SessionParameters {
	leads, _, _ := s.cfg.Raft.Leader()
	return &dispatchv1.SessionParameters{Hello: s.cfg.Hello(), Leader: leads}
}

// heartbeatDelay returns how long a heartbeat waits for others.
func (s *Server) heartbeatDelay() time.Duration {
	return heartbeatDelayOf(orDefault(s.cfg.Store.Snapshot().Cluster().GetSpec().GetHeartbeatPeriod(), defaultHeartbeat))
}
