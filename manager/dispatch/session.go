package dispatch

import (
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
	leaderWaits bool // for the next heartbeat, which therefore does not wait for others
	// conditions has the conditions that the agent reported.
	conditions     *dispatchv1.NodeConditions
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
	wantsHeartbeat        bool                      // the agent is to be asked for a heartbeat

	wake chan struct{} // capacity 1: there is something to send to the agent
}

// nextLiveness returns the liveness message for the leader. It includes the description and the
// conditions if the leader does not have them.
func (s *session) nextLiveness(now time.Time) *dispatchv1.Liveness {
	l := s.liveness(now)
	if s.described {
		l.Description = nil
	}
	s.described = true
	if !s.conditionsSent {
		l.Conditions, s.conditionsSent = s.allConditions(), true
	}
	return l
}

// endLiveness returns the liveness message for a session that has ended. A host that shuts down confirms the end of its
// cluster volumes just before, so the leader can still lack that description.
func (s *session) endLiveness(now time.Time) *dispatchv1.Liveness {
	l := s.liveness(now)
	l.Ended = true
	if len(l.GetDescription().GetClusterVolumes()) == 0 {
		l.Description = nil
	}
	return l
}

func (s *session) liveness(now time.Time) *dispatchv1.Liveness {
	return &dispatchv1.Liveness{
		Node: s.node.Bytes(), Boot: s.boot, Session: s.counter, Heartbeat: s.heartbeat,
		Age: int64(now.Sub(s.heartbeatAt)), Farewell: s.farewell, Stopping: s.stopping,
		Description: s.description, ObservedAddress: s.address, CertificateGeneration: s.certGeneration, ClockAhead: int64(s.clockAhead),
		Applied: s.applied,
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
func (s *session) confirm(ack *dispatchv1.HeartbeatAck) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ack.GetHeartbeat() >= s.confirmed {
		s.confirmed, s.exclusive = ack.GetHeartbeat(), ack.GetExclusive()
	}
	notify(s.wake)
}

// commit records a committed batch of reports. The acknowledgement goes with the next
// message, or flushAcks requests one.
func (s *session) commit(sequence uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.committed = max(s.committed, sequence)
}

// flushAcks requests a message for unsent acknowledgements.
func (s *session) flushAcks() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.committed > s.acked {
		s.ackNow = true
		notify(s.wake)
	}
}

// end asks the agent to connect to another manager. Only the first reason is sent.
func (s *session) end(why dispatchv1.SessionEnd_Reason, words string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended == nil {
		s.ended = &dispatchv1.SessionEnd{Reason: why, Message: words}
	}
	notify(s.wake)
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
	if end := s.catchUp(ctx); end != nil {
		return stream.Send(&dispatchv1.SessionResponse{End: end})
	}
	if s.cfg.Admit != nil {
		if err := s.cfg.Admit(s.cfg.Store.Snapshot(), open.GetHello()); err != nil {
			s.sessions.reportRefused(caller.Node, open.GetHello())
			return err
		}
	}
	if s.cfg.Store.Snapshot().Cluster().GetFips() && !open.GetHello().GetFips() {
		return rpc.RefuseFIPS(fmt.Sprintf("open session of node %s", caller.Node))
	}
	sess := &session{
		node: caller.Node, boot: open.GetHello().GetBoot(), counter: open.GetSession(), address: caller.Address, certGeneration: caller.Identity.Generation,
		heartbeat: first.GetHeartbeat(), heartbeatAt: time.Now(), description: first.GetDescription(), stopping: first.GetStopping(),
		conditions: first.GetConditions(),
		slots:      make(chan struct{}, maxPendingBatches), wake: make(chan struct{}, 1),
	}
	sess.clockAhead = aheadOf(first.GetClock(), sess.heartbeatAt)
	if end := s.awaitIdentity(ctx, sess); end != nil {
		return stream.Send(&dispatchv1.SessionResponse{End: end})
	}
	// This check follows the claim, because a clone that has run a manager of its own can be ahead too.
	if end := checkIndex(s.cfg.Store.Snapshot(), open); end != nil {
		return stream.Send(&dispatchv1.SessionResponse{End: end})
	}
	if why := s.sessions.begin(sess); why != "" {
		return stream.Send(&dispatchv1.SessionResponse{End: &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_REPLACED, Message: why}})
	}
	defer func() { s.sessions.finish(sess, time.Now()) }()
	if first.GetReports() != nil {
		sess.slots <- struct{}{}
		s.sessions.report(sess, first.GetReports())
	}
	return s.serve(ctx, stream, sess, open)
}

// catchUp waits until this replica has all entries that were committed before the call.
// It returns an error message for the agent if that fails.
func (s *Server) catchUp(ctx context.Context) *dispatchv1.SessionEnd {
	if s.cfg.Raft.LeftBehind() {
		return &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_BEHIND, Message: hungDisk}
	}
	ctx, stop := context.WithTimeout(ctx, catchUpTimeout)
	defer stop()
	if err := s.cfg.Raft.Barrier(ctx); err != nil {
		return &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_BEHIND, Message: fmt.Sprintf("this manager cannot confirm that its state is current: %v", err)}
	}
	return nil
}

// checkIndex returns an error message for an agent that has applied a newer index than that of snap, and otherwise nil.
func checkIndex(snap *store.Snapshot, open *dispatchv1.Open) *dispatchv1.SessionEnd {
	if string(open.GetHistory()) == string(snap.Cluster().GetHistory()) && snap.Index() < open.GetIndex() {
		return &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_BEHIND,
			Message: fmt.Sprintf("this manager is at index %d, the node has applied %d", snap.Index(), open.GetIndex())}
	}
	return nil
}

// errEnded means that the manager ended the session.
var errEnded = errors.New("session ended")

// serve runs both directions until one of them ends. It does not wait for the reader:
// gRPC cancels the stream when Session returns, and that ends the reader.
func (s *Server) serve(ctx context.Context, stream dispatchv1.Dispatch_SessionServer, sess *session, open *dispatchv1.Open) error {
	reader := make(chan error, 1)
	go func() { reader <- s.receiveRequests(ctx, stream, sess) }()
	err := s.sendResponses(ctx, stream, sess, open, reader)
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, errEnded) {
		return err
	}
	return nil
}

// receiveRequests handles the agent's messages.
func (s *Server) receiveRequests(ctx context.Context, stream dispatchv1.Dispatch_SessionServer, sess *session) error {
	for {
		req, err := stream.Recv()
		if err != nil {
			return err
		}
		if err := sanitize(req); err != nil {
			return fmt.Errorf("session of node %s: %w", sess.node, err)
		}
		if req.GetHeartbeat() > 0 {
			s.sessions.heartbeat(sess, req, s.heartbeatDelay(), time.Now())
			if s.cfg.Store.Snapshot().HasNextKeys() {
				notify(sess.wake) // to update sess.complete, also if there is nothing to send
			}
		}
		if req.GetDescription() != nil {
			s.sessions.describe(sess, req.GetDescription())
		}
		if req.GetConditions() != nil {
			s.sessions.setConditions(sess, req.GetConditions())
		}
		if req.GetStopping() {
			s.sessions.stopping(sess)
		}
		if req.GetFarewell() != modelv1.Farewell_FAREWELL_UNSPECIFIED {
			s.sessions.announceStop(sess, req.GetFarewell(), time.Now())
		}
		if req.GetReports() != nil {
			select {
			case sess.slots <- struct{}{}:
			case <-ctx.Done():
				return ctx.Err()
			}
			s.sessions.report(sess, req.GetReports())
		}
	}
}

// sendResponses sends assignments and confirmations to the agent until the reader ends.
func (s *Server) sendResponses(ctx context.Context, stream dispatchv1.Dispatch_SessionServer, sess *session, open *dispatchv1.Open, reader <-chan error) error {
	w := s.watchNode(sess.node, sess.node)
	defer func() { w.Close() }()
	n := s.networks.Open(sess.node, sess.wake)
	defer n.Close()
	sw := &sessionWriter{
		session: sess, networks: n, work: newAssignedWork(sess.node, &s.templates), parameters: s.sessionParameters, slowHeartbeats: s.sessions.slowHeartbeats.Load, heldManagers: open.GetManagersIndex(),
		heldHistory: open.GetHistory(),
	}
	list, listed := s.managers.get()
	complete, allNodes := s.cfg.Store.WatchedIndex(), false
	resp := sw.compose(n.Refresh(nil, true), list, nil, true)
	for {
		spares, sparesChanged := s.spares.get(sess.node)
		if resp = sw.addSpareImages(resp, spares); resp != nil {
			ended, counted := resp.GetEnd() != nil || resp.GetFarewellCommitted(), resp.GetHeartbeat() != 0
			if err := sendResponse(stream, resp, sess); err != nil {
				return err
			}
			if ended {
				return errEnded
			}
			if counted {
				s.sessions.confirmed(sess)
			}
		}
		sess.complete.Store(complete)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-reader:
			if !errors.Is(err, io.EOF) || !s.sessions.isLeaving(sess) {
				return err
			}
			reader = nil // the agent waits for the acknowledgement of its announcement
		case <-sess.wake:
		case <-w.C():
		case <-listed:
		case <-sparesChanged:
		}
		list, listed = s.managers.get()
		complete = s.cfg.Store.WatchedIndex() // before the changes are read
		changes, reset := w.Take()
		snap := n.Refresh(changes, reset)
		if !allNodes && isWitness(snap, sess.node) { // it needs the certificates of all members
			w.Close()
			w, allNodes = s.watchNode(sess.node, id.ID{}), true
			complete, changes, reset = s.cfg.Store.WatchedIndex(), nil, true
			snap = n.Refresh(nil, true)
		}
		if reset || slices.ContainsFunc(changes, func(c store.Change) bool { return c.Kind == logv1.Kind_KIND_NODE }) {
			sess.endIfDisplaced(snap)
		}
		resp = sw.compose(snap, list, changes, reset)
	}
}

// watchNode returns a watch for what a node gets. records is the node whose record the watch covers, or zero for all.
func (s *Server) watchNode(node, records id.ID) *store.Watch {
	return s.cfg.Store.Watch(store.KeyAssignmentsOfNode(node), store.Key{Kind: store.KindTeam}, store.Key{Kind: store.KindClusterVolume},
		store.Key{Kind: logv1.Kind_KIND_NODE, ID: records}, store.Key{Kind: logv1.Kind_KIND_CLUSTER}, store.Key{Kind: logv1.Kind_KIND_MEMBER})
}

// sendResponse sends resp to s's agent, in several messages if necessary.
func sendResponse(stream dispatchv1.Dispatch_SessionServer, resp *dispatchv1.SessionResponse, s *session) error {
	index := resp.GetAssignments().GetIndex()
	for _, part := range divideResponse(resp) {
		if err := stream.Send(part); err != nil {
			return err
		}
	}
	if index != 0 {
		s.sent.Store(index)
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
