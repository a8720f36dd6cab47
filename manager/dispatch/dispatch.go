// Package dispatch sends assignments to the agents and collects their heartbeats and task
// reports.
//
// Every manager serves sessions. It sends each node its assignments from the local
// replica, and forwards heartbeats and reports to the leader. The leader keeps the leases
// of all nodes and commits the reports in batches. Its own sessions use the same path as
// those of the other managers. Package schedule places the tasks, and package store
// stores them.
//
// The assignments include the state of container networks, which package netstate prepares once for all sessions.
//
// Invariants: all assignments in a message come from one snapshot, and their index never
// falls during a session. The networks of a task come no later than the task. A heartbeat
// is confirmed only when the leader has counted it and a quorum has then acknowledged the
// leader. The lease for exclusive services that a node gets with a heartbeat ends before their successors
// start. A report, or the announcement of a restart or a shutdown, is acknowledged only
// after its entry is committed.
package dispatch

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/dispatch/netstate"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// Config configures a Server. Every field except SpareImages is required.
type Config struct {
	Store *store.Store
	// Commit proposes units that cannot conflict. It returns when this replica has
	// applied them.
	Commit func(ctx context.Context, units []*logv1.Unit) error
	// Raft is the part of consensus that sessions need.
	Raft Raft
	// Managers returns the list of managers to which agents may connect.
	Managers func(*store.Snapshot) *cav1.ManagerList
	// SpareImages returns the images that each node keeps for updates and for services on other nodes.
	SpareImages func(*store.Snapshot) map[id.ID]*dispatchv1.SpareImages
	// Hello returns the first message of this manager on every stream.
	Hello func() *rpcv1.Hello
	// Admit returns an error if an agent with this hello may not have a session in the current state. May be nil.
	Admit func(*store.Snapshot, *rpcv1.Hello) error
	// Self is the id of this manager's node.
	Self id.ID
	Log  *slog.Logger
}

// Raft is the part of consensus that a Server needs.
type Raft interface {
	// Leader reports whether this manager leads, and otherwise returns the leader.
	// changed is closed when the answer may have changed.
	Leader() (self bool, leader id.ID, changed <-chan struct{})
	// Term returns the raft term of the current leader.
	Term() uint64
	// Dial returns a connection to the leader; the caller does not close it.
	Dial(ctx context.Context) (*grpc.ClientConn, error)
	// Barrier returns when this replica has all entries that were committed before the
	// call.
	Barrier(ctx context.Context) error
	// TransferLeadership returns when another manager leads. It sends why to the new
	// leader.
	TransferLeadership(ctx context.Context, why string) error
	// InContact reports whether this manager is in contact with the quorum.
	InContact() bool
	// LeftBehind reports whether the disk of this manager hangs, and the others commit without it.
	LeftBehind() bool
}

// A Server serves the sessions of one manager.
type Server struct {
	dispatchv1.UnimplementedDispatchServer

	cfg       Config
	sessions  *sessions
	managers  *managerList
	templates templates
	spares    spareLists
	networks  *netstate.Networks
	heard     chan struct{} // capacity 1: see Heard

	mu                sync.Mutex  // guards the fields below
	aggregator        *aggregator // not nil while this manager leads
	aggregatorChanged chan struct{}
}

// New returns a Server. It serves sessions while Run is running.
func New(cfg Config) *Server {
	return &Server{
		cfg:               cfg,
		sessions:          newSessions(),
		managers:          &managerList{changed: make(chan struct{})},
		networks:          netstate.New(cfg.Store),
		heard:             make(chan struct{}, 1),
		aggregatorChanged: make(chan struct{}),
	}
}

// Run updates the list of managers and the networks, and forwards messages to the leader until
// ctx ends.
// Then it asks all agents to connect to another manager.
func (s *Server) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.updateManagerList(ctx) })
	g.Go(func() error { return s.runUplink(ctx) })
	g.Go(func() error { return s.networks.Run(ctx) })
	g.Go(func() error { return s.watchDisk(ctx) })
	if s.cfg.SpareImages != nil {
		g.Go(func() error { return s.updateSpareLists(ctx) })
	}
	<-ctx.Done()
	s.sessions.close("this manager stops")
	if err := g.Wait(); err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// diskPoll is how often watchDisk looks.
const diskPoll = 500 * time.Millisecond

const hungDisk = "the disk of this manager does not answer"

// watchDisk sends the agents to other managers while this one is left behind. It would confirm their heartbeats, but send them
// no change.
func (s *Server) watchDisk(ctx context.Context) error {
	for wait.Sleep(ctx, diskPoll) {
		if s.cfg.Raft.LeftBehind() {
			s.sessions.endAll(hungDisk)
		}
	}
	return ctx.Err()
}

// Lead runs the leases and commits the nodes' reports until ctx ends. It runs on the
// leader, at most once at a time.
func (s *Server) Lead(ctx context.Context) error {
	agg := newAggregator(s.cfg)
	agg.heard = s.heard
	s.setAggregator(agg)
	defer s.setAggregator(nil)
	return agg.run(ctx)
}

// setAggregator sets or removes the aggregator and wakes the goroutines that wait for a change.
func (s *Server) setAggregator(agg *aggregator) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.aggregator = agg
	close(s.aggregatorChanged)
	s.aggregatorChanged = make(chan struct{})
}

// currentAggregator returns the aggregator, or nil if this manager does not lead, and a channel
// that is closed when that changes.
func (s *Server) currentAggregator() (*aggregator, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.aggregator, s.aggregatorChanged
}
