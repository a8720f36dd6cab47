package dispatch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A relayStream connects this manager's sessions to the leader. It is a Relay stream, or a
// localRelay if this manager leads.
type relayStream interface {
	Send(*dispatchv1.RelayRequest) error
	Recv() (*dispatchv1.RelayResponse, error)
}

// runUplink forwards the sessions' messages to the current leader until ctx ends.
func (s *Server) runUplink(ctx context.Context) error {
	for attempt := 0; ctx.Err() == nil; {
		self, leader, changed := s.cfg.Raft.Leader()
		err := s.connectLeader(ctx, self, leader, changed)
		switch {
		case ctx.Err() != nil:
		case err == nil:
			attempt = 0
		default:
			attempt++
			if !errors.Is(err, errClosed) && attempt == 3 {
				s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "sending node reports to the leader failed, retrying",
					slog.String("node", leader.String()), slog.Any("err", err))
			}
			pause(ctx, attempt, changed)
		}
	}
	return ctx.Err()
}

// pause waits longer after each attempt, up to half a second, or until the leader
// changes.
func pause(ctx context.Context, attempt int, changed <-chan struct{}) {
	d := min(500*time.Millisecond, time.Duration(attempt)*20*time.Millisecond)
	t := time.NewTimer(d/2 + rand.N(d/2+1))
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-changed:
	case <-t.C:
	}
}

// connectLeader connects to the leader and forwards messages until the connection or the
// leadership ends. It returns nil if the connection worked.
func (s *Server) connectLeader(ctx context.Context, self bool, leader id.ID, changed <-chan struct{}) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	switch {
	case self:
		agg, opened := s.currentAggregator()
		if agg == nil {
			return waitAny(ctx, opened, changed)
		}
		c, err := agg.connect(s.cfg.Self)
		if err != nil {
			return waitAny(ctx, opened, changed)
		}
		defer agg.disconnect(c)
		return s.runRelay(ctx, stop, &localRelay{ctx: ctx, aggregator: agg, conn: c}, changed)
	case leader.IsZero():
		return waitAny(ctx, changed, changed)
	}
	if !s.awaitManagerRole(ctx, changed) {
		return nil
	}
	conn, err := s.cfg.Raft.Dial(ctx)
	if err != nil {
		return fmt.Errorf("dial the leader: %w", err)
	}
	stream, err := dispatchv1.NewDispatchClient(conn).Relay(ctx)
	if err != nil {
		return fmt.Errorf("open a relay to the leader: %w", err)
	}
	return s.runRelay(ctx, stop, stream, changed)
}

// awaitManagerRole returns true when this replica's record of the node has the manager role, and
// false when the leader changes first. Until then, the leader refuses the relay of a manager that
// has just joined.
func (s *Server) awaitManagerRole(ctx context.Context, changed <-chan struct{}) bool {
	w := s.cfg.Store.Watch(store.Key{Kind: store.KindNode, ID: s.cfg.Self})
	defer w.Close()
	for {
		w.Take() // the changes do not matter
		if s.cfg.Store.Snapshot().Node(s.cfg.Self).GetRole() == modelv1.Role_ROLE_MANAGER {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-changed:
			return false
		case <-w.C():
		}
	}
}

func waitAny(ctx context.Context, a, b <-chan struct{}) error {
	select {
	case <-ctx.Done():
	case <-a:
	case <-b:
	}
	return nil
}

// runRelay forwards the sessions' messages to the leader and handles its answers, until the
// pipe breaks or the leader changes. stop closes the pipe.
func (s *Server) runRelay(ctx context.Context, stop context.CancelFunc, p relayStream, changed <-chan struct{}) error {
	req := s.sessions.fullReport(time.Now())
	req.Hello = s.cfg.Hello()
	if err := sendRelay(p, req); err != nil {
		return fmt.Errorf("send the sessions to the leader: %w", err)
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.receiveResponses(ctx, p) })
	g.Go(func() error { return s.sendChanges(ctx, p, changed) })
	<-ctx.Done()
	stop() // closes the pipe, so that Recv returns
	err := g.Wait()
	if errors.Is(err, errLeaderChanged) {
		return nil
	}
	return err
}

// receiveResponses handles the answers of the leader. The first confirmations of heartbeats, and those after a
// silence, wait until this replica is current: while the manager was cut off, the leader may have replaced tasks,
// and the agents start the tasks that they know when their heartbeats are confirmed.
func (s *Server) receiveResponses(ctx context.Context, p relayStream) error {
	var confirmed time.Time
	for {
		resp, err := p.Recv()
		if err != nil {
			return fmt.Errorf("receive from the leader: %w", err)
		}
		if len(resp.GetAcks()) > 0 {
			lease := orDefault(s.cfg.Store.Snapshot().Cluster().GetSpec().GetLease(), defaultLease)
			if time.Since(confirmed) >= lease/2 {
				if err := s.cfg.Raft.Barrier(ctx); err != nil {
					return fmt.Errorf("catch up with the leader: %w", err)
				}
			}
			confirmed = time.Now()
		}
		s.sessions.handleResponse(resp)
	}
}

// sendChanges sends new messages, and at least the clock every clockPeriod. The leader compares
// its clock with those of all managers, also of those without sessions.
func (s *Server) sendChanges(ctx context.Context, p relayStream, changed <-chan struct{}) error {
	clock := time.NewTicker(clockPeriod)
	defer clock.Stop()
	for {
		var req *dispatchv1.RelayRequest
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
			return errLeaderChanged
		case <-s.sessions.wake:
		case <-clock.C:
			req = &dispatchv1.RelayRequest{Clock: time.Now().UnixNano()}
		}
		if news := s.sessions.nextReport(time.Now()); news != nil {
			req = news
		}
		if req == nil {
			continue
		}
		if err := sendRelay(p, req); err != nil && !errors.Is(err, io.EOF) {
			return fmt.Errorf("send to the leader: %w", err)
		}
	}
}

var errLeaderChanged = errors.New("the leader has changed")

// localRelay connects the sessions to the aggregator of the same manager.
type localRelay struct {
	ctx        context.Context //nolint:containedctx // the pipe has a context of its own, like a stream
	aggregator *aggregator
	conn       *relayConn
	sent       uint64
}

func (r *localRelay) Send(req *dispatchv1.RelayRequest) error {
	return r.aggregator.handle(r.conn, req)
}

func (r *localRelay) Recv() (*dispatchv1.RelayResponse, error) {
	for {
		if resp := r.conn.nextResponse(r.sent); resp != nil {
			r.sent = resp.GetSequence()
			return resp, nil
		}
		select {
		case <-r.ctx.Done():
			return nil, r.ctx.Err()
		case <-r.conn.wake:
		}
		if r.aggregator.isClosed() {
			return nil, errClosed
		}
	}
}
