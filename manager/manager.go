// Package manager assembles the manager side of a node. It opens the log, creates the
// components, connects them, and runs them. The components make the decisions.
//
// A Manager is one membership of the raft group: a node that is demoted and promoted
// again gets a new Manager. Its services are registered on the node's server while it
// runs.
package manager

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/external"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/auditor"
	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/events"
	"github.com/skep-project/skep/manager/dispatch"
	"github.com/skep-project/skep/manager/keys/datakey"
	"github.com/skep-project/skep/manager/membership"
	"github.com/skep-project/skep/manager/stats"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// Config configures a Manager. Only Peers, Dial, ResolveImage, ImagePlatforms, FindImage and VerifyIdentities are optional.
type Config struct {
	// Dir is the directory of the log and snapshots.
	Dir string
	// Node and Cluster are the ids of this node and its cluster. The raft id is in Dir.
	Node, Cluster id.ID
	// Credential is the node's certificate and key.
	Credential *ca.Holder
	// Ring is the cluster's keyring of data keys.
	Ring *sealed.Keyring
	// Vault stores the node's own keys and the keyring.
	Vault datakey.KeyStore
	// Server is the node's gRPC server.
	Server *rpc.Server
	// Hello is the first message of this node on each stream. The Manager sets cluster,
	// node and history.
	Hello *rpcv1.Hello
	// Address is the address of this member. The Manager keeps its record at this
	// address.
	Address string
	// Peers are the other members from the join response, used until the state contains
	// them.
	Peers []Peer
	// Managers returns the newest list of managers that this node's agent has received from
	// another manager. This manager then accepts those that joined while it was off.
	Managers func() *cav1.ManagerList
	// IsRemoved reports whether another manager has told this node's agent that the node was removed. Raft does
	// not tell a member that was off at that time. May be nil.
	IsRemoved func() bool
	// Dial opens connections to other managers, to external CAs and to issuers. Nil means a net.Dialer.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// ResolveImage asks an image's registry for its digest. If nil, the API does not
	// offer this.
	ResolveImage control.ImageResolver
	// ImagePlatforms asks an image's registry for its platforms. If nil, they are unknown.
	ImagePlatforms control.PlatformLister
	// FindImage asks an image's registry for its signatures. If nil, no image gets a proof.
	FindImage control.ImageFinder
	// VerifyIdentities verifies signatures without a key. If nil, none of them counts.
	VerifyIdentities control.IdentityVerifier
	// Observer receives every change of the state, so that a test can check each one. May be nil.
	Observer store.Observer
	// Log receives log records.
	Log *slog.Logger
}

// A Peer is another member.
type Peer struct {
	RaftID  uint64
	Node    id.ID
	Address string
}

// A Manager is one membership of the raft group.
type Manager struct {
	cfg           Config
	store         *store.Store
	db            *store.DB
	raft          *consensus.Runner
	transport     *transport
	peerConns     *peerConns
	consensusDone chan struct{} // closed when consensus has stopped: its status is final then
	events        *events.Buffer
	components    components
	keys          *datakey.Rotator
	externalCA    *external.Client
	auditRecorder *auditor.Recorder
	contactLoss   contactLoss
	unreachable   unreachable
	newMembers    newMembers
	leaderContext leaderContext
	counters      stats.Counters
}

// Open opens the log of this member. Call Run to start the Manager.
func Open(cfg Config) (*Manager, error) {
	m := &Manager{
		cfg: cfg, store: store.New(), events: &events.Buffer{}, transport: &transport{},
		consensusDone: make(chan struct{}), peerConns: newPeerConns(cfg.Credential, rpc.WithDialer(cfg.Dial)),
	}
	m.store.Observe(withObserver(m.events, cfg.Observer))
	clocks := &clockCheck{
		// The role of the raft core, not Leadership: the first entry of a term also has a time.
		now: m.store.Now, ahead: m.store.ClockAhead, isLeader: func() bool { return m.raft.Status().Leading },
		peerOffsets: m.peerClockOffsets, transferLeadership: func(ctx context.Context, why string) error { return m.raft.TransferLeadership(ctx, why) },
		log: cfg.Log, comparing: make(chan struct{}, 1),
	}
	raft, err := consensus.Open(consensus.Config{
		Dir: cfg.Dir, Cluster: cfg.Cluster, Node: cfg.Node, Ring: cfg.Ring,
		Machine: keyringMachine{countingMachine{machine{m.store}, &m.counters}, cfg.Ring}, Transport: m.transport, OnStartedLeading: m.lead, Snapshots: m.snapshots,
		MissingKey: func(ctx context.Context) error { return m.keys.FetchMissing(ctx) }, Clock: clocks.Now, CheckClock: clocks.Check, IsWitness: m.isWitness, Log: cfg.Log,
	})
	if err != nil {
		return nil, err
	}
	m.raft = raft
	m.db = store.NewDB(m.store, raftAdapter{m})
	m.db.Attribute(auditor.InitiatorOf)
	m.keys, m.auditRecorder = m.newKeyRotator(), m.newAuditRecorder()
	m.externalCA = external.New(external.Config{Dial: cfg.Dial, Certificate: m.clientCertificate})
	m.connect()
	if m.components, err = m.newComponents(); err != nil {
		return nil, err
	}
	return m, nil
}

// Run serves until ctx ends or consensus fails. Before it returns, it transfers
// leadership if another voter can lead.
func (m *Manager) Run(ctx context.Context) error {
	authorizer := m.mount()
	defer m.unmount()
	defer m.peerConns.close()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		defer close(m.consensusDone)
		return named("consensus", m.raft.Run(ctx))
	})
	g.Go(func() error { return named("dispatch", m.components.dispatch.Run(ctx)) })
	g.Go(func() error { return m.components.streams.Run(ctx) })
	g.Go(func() error { return m.followMembers(ctx) })
	g.Go(func() error { return m.keepAddress(ctx) })
	g.Go(func() error { return m.keys.Run(ctx) })
	// A demoted or removed node loses its connections at once.
	g.Go(func() error { return authorizer.Watch(ctx, m.cfg.Server.Recheck) })
	g.Go(func() error { return m.watchContact(ctx) })
	g.Go(func() error { return m.auditRecorder.Run(ctx) })
	g.Go(func() error { return m.components.replicas.Run(ctx) })
	g.Go(func() error { return m.components.workloads.Run(ctx) })
	err := g.Wait()
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// named adds the name of the failed part to err.
func named(part string, err error) error {
	if err == nil || errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("%s: %w", part, err)
}

// watchContact updates the contact, the peers and the leader at each change of the raft status,
// because they must be current even without calls.
func (m *Manager) watchContact(ctx context.Context) error {
	for {
		changed := m.raft.Changed()
		s := m.raft.Status()
		m.contactLoss.duration(s.InContact)
		m.updateUnreachable(s)
		m.leaderContext.setLeader(ctx, s.Leadership().Leader)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		}
	}
}

// commitUnits proposes units that cannot conflict, and waits until this replica has
// applied them.
func (m *Manager) commitUnits(ctx context.Context, units []*logv1.Unit) error {
	tx, err := proto.Marshal(&logv1.Transaction{Units: units})
	if err != nil {
		return fmt.Errorf("encode a transaction: %w", err)
	}
	return m.commit(ctx, tx)
}

func (m *Manager) commit(ctx context.Context, tx []byte) error {
	_, err := raftAdapter{m}.Propose(ctx, tx)
	return err
}

// snapshots returns the cluster's settings for raft snapshots.
func (m *Manager) snapshots() consensus.Snapshots {
	spec := m.store.Snapshot().Cluster().GetSpec()
	return consensus.Snapshots{Interval: spec.GetSnapshotInterval(), Old: int(min(spec.GetOldSnapshots(), maxOldSnapshots))}
}

// maxOldSnapshots limits the snapshots on disk if the setting is too high.
const maxOldSnapshots = 1000

// hello returns the first message of this manager on a stream.
func (m *Manager) hello() *rpcv1.Hello {
	h := proto.CloneOf(m.cfg.Hello)
	h.Cluster, h.Node = m.cfg.Cluster.Bytes(), m.cfg.Node.Bytes()
	h.History = m.raft.History().Bytes()
	return h
}

// machine adapts the store to the state machine of consensus.
type machine struct{ *store.Store }

// Encode returns a function that writes the current state.
func (m machine) Encode() func(io.Writer) error { return m.Snapshot().Encode }

// contactLoss records when this manager lost contact with the quorum.
type contactLoss struct {
	mu    sync.Mutex // guards the field below
	start time.Time
}

// duration returns how long there has been no contact, 0 while there is.
func (l *contactLoss) duration(inContact bool) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if inContact {
		l.start = time.Time{}
		return 0
	}
	if l.start.IsZero() {
		l.start = time.Now()
	}
	return max(time.Nanosecond, time.Since(l.start))
}

var (
	_ dispatch.Raft     = raftAdapter{}
	_ membership.Group  = raftAdapter{}
	_ rpc.Leader        = raftAdapter{}
	_ consensus.Machine = countingMachine{}
)
