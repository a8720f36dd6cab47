// Package agent runs the tasks of a node. Every node has an agent. It connects a worker,
// which holds the assigned tasks, with a session to the managers.
//
// The agent needs no manager to go on: assignments are journaled, containers run without
// a session, and a restarted agent adopts them.
//
// Invariant: when Run ends, for any reason, the containers stay as they are.
package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/csi"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/session"
	"github.com/skep-project/skep/agent/spare"
	"github.com/skep-project/skep/agent/streams"
	"github.com/skep-project/skep/agent/worker"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/wait"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// Config configures an Agent.
type Config struct {
	// Cluster and Node are the ids of the cluster and of this node. Required.
	Cluster, Node id.ID
	// Runtime runs the containers. Required.
	Runtime exec.Runtime
	// Guards end the containers of exclusive services when the lease of this node ends. The runtime has the same
	// ones. May be nil if the runtime rejects such services.
	Guards Guards
	// ClusterVolumes mounts cluster volumes for the containers of Runtime. The agent runs it. May be nil.
	ClusterVolumes *csi.Manager
	// StateDir is the agent's own directory; the agent creates it if it is missing.
	// Required.
	StateDir string
	// KEK encrypts the journal. Required.
	KEK sealed.Secret
	// BeforeJournalWrite lets tests delay or fail each commit of the journal. May be nil.
	BeforeJournalWrite func() error
	// Dial returns a connection to a manager, which the agent closes. The connection uses
	// keepalive and verifies the manager's certificate and node id. Required.
	Dial func(ctx context.Context, manager *cav1.Manager) (*grpc.ClientConn, error)
	// Managers is the node's list of managers. The agent uses the journal's list if that
	// is newer. Required on the first start.
	Managers *cav1.ManagerList
	// Named are managers that the operator named. The agent also dials them until it gets
	// a newer list. May be nil.
	Named []*cav1.Manager
	// Hello holds version, feature level, boot and incarnation. The agent fills in
	// cluster, node and history, and draws an incarnation if there is none. Required.
	Hello *rpcv1.Hello
	// Description holds what the runtime does not know: hostname, version,
	// engine labels. Its fields override those of the runtime's description.
	Description *modelv1.NodeDescription
	// OnDesiredState receives the desired state of this node. It must not block.
	OnDesiredState func(*dispatchv1.DesiredNodeState)
	// OnRevoked receives a manager's answer that this node is not part of the cluster
	// any more. It must not block.
	OnRevoked func(refusal error)
	// OnClone and MayBeClone are as in [session.Config].
	OnClone    func(reason string)
	MayBeClone bool
	// OnManagers receives each newer list of managers. It must not block.
	OnManagers func(*cav1.ManagerList)
	// OnNetworks receives the complete network state of the node from the managers, and the
	// index of the assignments that it belongs to: after each change, before the new tasks
	// start. The receiver must not change the state. It must not block. May be nil.
	OnNetworks func(state *dispatchv1.NetworkState, index uint64)
	// OnNetworksCopy receives the journal's copy of the network state when Run starts, if there
	// is one. The copy may lack the newest tasks. Otherwise it is like OnNetworks.
	OnNetworksCopy func(state *dispatchv1.NetworkState, index uint64)
	// OnAvailable receives whether a task is available, if its health check can withdraw it: when Run starts, and after each change.
	// It must not block. May be nil.
	OnAvailable func(task id.ID, available bool)
	// PinnedVolumes returns the pinned volumes on the disk of this node: ids by name. May be nil.
	PinnedVolumes func() (map[string]id.ID, error)
	// UnpinnedVolumes returns the other volumes for the description of this node. May be nil.
	UnpinnedVolumes func() map[string]string
	// VolumesChanged receives a value when they have changed.
	VolumesChanged <-chan struct{}
	// Generations are the counters of these volumes. The agent keeps them. May be nil.
	Generations Generations
	// VolumeFindings may be nil.
	VolumeFindings VolumeFindings
	// Hostname returns the present name of the host, which replaces that in Description. May be nil.
	Hostname func() string
	// HostRoutes returns the IPv4 networks to which the host has a route. May be nil.
	HostRoutes func() ([]string, error)
	// HostAddresses returns the IP addresses of the host. May be nil.
	HostAddresses func() ([]string, error)
	// DataAddress returns the IPv4 address for the packets between hosts if that of SetAddress is an IPv6
	// address, and the zero address if there is none. May be nil.
	DataAddress func() netip.Addr
	// LogDiskFault returns why the logs of containers cannot be written, or nil. It must not block. May be nil.
	LogDiskFault func() *modelv1.LogDiskFault
	// StreamHandlers serve the streams that managers open to this node, by their kinds.
	StreamHandlers map[dispatchv1.StreamKind]streams.Handler
	// Relist is the period in which the agent compares the containers with the assigned
	// tasks. Zero means 30s.
	Relist time.Duration
	// Log receives the agent's log records. Required.
	Log *slog.Logger
}

// Guards are [exec.Guards] that get the leases of this node.
type Guards interface {
	exec.Guards
	// Renew applies a lease. assigned reports whether a task is assigned to this node. Renew must not block.
	Renew(lease exec.Lease, assigned func(task id.ID) bool)
}

// check returns all errors of a configuration at once.
func (c Config) check() error {
	var errs []error
	require := func(ok bool, what string) {
		if !ok {
			errs = append(errs, fmt.Errorf("agent: %s is missing", what))
		}
	}
	require(!c.Cluster.IsZero(), "the cluster's id")
	require(!c.Node.IsZero(), "the node's id")
	require(c.Runtime != nil, "the runtime")
	require(c.StateDir != "", "the state directory")
	require(!c.KEK.IsZero(), "the key-encryption key")
	require(c.Dial != nil, "dial")
	require(c.Hello != nil, "hello")
	require(c.Log != nil, "the log")
	return errors.Join(errs...)
}

// An Agent runs a node's tasks. Its methods are safe for concurrent use.
type Agent struct {
	cfg Config

	mu          sync.Mutex // guards the fields below; held for memory only
	worker      *worker.Worker
	session     *session.Client
	trustDigest []byte // see SetTrustDigest
	// wireguardKeys are the arguments of SetWireGuardKeys.
	wireguardKeys [2][]byte
	networkFault  string                 // see SetHostFindings
	hostProblems  []*modelv1.HostProblem // see SetHostFindings
	inputFirewall string                 // see SetHostFindings
	address       string                 // see SetAddress
	keptPorts     []string               // see SetKeptPorts
	subnets, held []string               // see SetFloating
	// promotionFault is the argument of SetPromotionFault.
	promotionFault string
	// unlockKeySave is the argument of SetUnlockKeySave.
	unlockKeySave *modelv1.UnlockKeySave
	// networkFailure is the argument of SetNetworkFailure.
	networkFailure string

	conditions conditions
	streams    *streams.Server
	spares     *spare.Keeper // nil if the runtime does not have images

	routes    []string      // the last ones that HostRoutes has returned; see addRoutes
	addresses []string      // the same for HostAddresses
	changed   chan struct{} // capacity 1: the description has changed

	// journalMu guards cfg.KEK and journal, which is nil while no journal is open. It is
	// held while the journal is opened or encrypted under another key, because neither
	// may see the other half done.
	journalMu sync.Mutex
	journal   *worker.Journal
}

// New returns an agent; Run runs it.
func New(cfg Config) (*Agent, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	hello := proto.CloneOf(cfg.Hello)
	hello.Cluster, hello.Node = cfg.Cluster.Bytes(), cfg.Node.Bytes()
	if len(hello.Incarnation) == 0 {
		hello.Incarnation = id.New().Bytes()
	}
	cfg.Hello = hello
	a := &Agent{cfg: cfg, changed: make(chan struct{}, 1)}
	a.spares = a.newSpareKeeper()
	a.streams = streams.New(streams.Config{Handlers: cfg.StreamHandlers, Dial: cfg.Dial, Managers: func() *cav1.ManagerList { return a.Status().Managers }, Log: cfg.Log})
	return a, nil
}

// Run runs the node's tasks until ctx ends, or until its journal cannot be opened. When
// it returns, only the containers are still running.
func (a *Agent) Run(ctx context.Context) error {
	journal, err := a.openJournal()
	if err != nil {
		return fmt.Errorf("agent: %w", err)
	}
	defer func() {
		a.forgetJournal()
		if err := journal.Close(); err != nil { // for example a full disk; the missing states come again from containers and managers
			a.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "closing the agent's journal failed, its last changes may be lost", slog.Any("err", err))
		}
	}()
	journal.BeforeWrite = a.cfg.BeforeJournalWrite
	w, c, err := a.assemble(journal)
	if err != nil {
		return fmt.Errorf("agent: %w", err)
	}
	defer a.setComponents(nil, nil)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return wrapError("worker", w.Run(ctx)) })
	g.Go(func() error { return wrapError("session", c.Run(ctx)) })
	g.Go(func() error { return a.streams.Run(ctx) })
	g.Go(func() error { a.describe(ctx, c); return nil })
	g.Go(func() error { a.watchRuntime(ctx, w); return nil })
	g.Go(func() error { a.watchLogDisk(ctx); return nil })
	g.Go(func() error { a.keepGenerations(ctx, w, c); return nil })
	g.Go(func() error { a.watchVolumes(ctx); return nil })
	if a.spares != nil {
		g.Go(func() error { a.spares.Run(ctx); return nil })
	}
	if volumes := a.cfg.ClusterVolumes; volumes != nil {
		g.Go(func() error { volumes.Run(ctx); return nil })
	}
	return g.Wait()
}

func wrapError(what string, err error) error {
	if err != nil {
		return fmt.Errorf("agent: %s: %w", what, err)
	}
	return nil
}

func (a *Agent) openJournal() (j *worker.Journal, err error) {
	a.journalMu.Lock()
	defer a.journalMu.Unlock()
	if err := os.MkdirAll(a.cfg.StateDir, 0o700); err != nil {
		return nil, fmt.Errorf("create the state directory: %w", err)
	}
	dir, err := os.OpenRoot(a.cfg.StateDir)
	if err != nil {
		return nil, fmt.Errorf("open the state directory: %w", err)
	}
	defer dir.Close() //nolint:errcheck // opened files outlive it
	a.journal, err = worker.OpenJournal(dir, a.cfg.KEK, a.cfg.Cluster, a.cfg.Node)
	return a.journal, err
}

// assemble creates the worker and the session and connects them.
func (a *Agent) assemble(journal *worker.Journal) (*worker.Worker, *session.Client, error) {
	var c *session.Client
	a.conditions.reset()
	var endGuard func(context.Context, id.ID) (time.Time, error)
	if a.cfg.Guards != nil {
		endGuard = a.cfg.Guards.End
	}
	var volumes worker.ClusterVolumes
	if a.cfg.ClusterVolumes != nil {
		volumes = a.cfg.ClusterVolumes
	}
	w, err := worker.New(worker.Config{
		Cluster: a.cfg.Cluster, Node: a.cfg.Node, Hostname: a.cfg.Description.GetHostname(),
		Runtime: a.cfg.Runtime, EndGuard: endGuard, ClusterVolumes: volumes, Journal: journal, Relist: a.cfg.Relist, Log: a.cfg.Log,
		Report:    func(task id.ID, status *modelv1.TaskStatus) { c.Report(task, status) },
		OnJournal: a.onJournal, OnUnresponsive: a.onUnresponsive, OnGenerations: a.onGenerations,
		OnNetworks: a.cfg.OnNetworks, OnNetworksCopy: a.cfg.OnNetworksCopy, OnAvailable: a.cfg.OnAvailable, OnHistory: func() { wait.Notify(a.changed) },
	})
	if err != nil {
		return nil, nil, err
	}
	if a.cfg.Managers != nil {
		if _, err := w.KeepManagers(a.cfg.Managers); err != nil {
			return nil, nil, err
		}
	}
	c, err = session.New(session.Config{
		Worker: w, Dial: a.cfg.Dial, Named: a.cfg.Named, Hello: a.cfg.Hello, OnClone: a.cfg.OnClone, MayBeClone: a.cfg.MayBeClone,
		OnDesiredState: a.cfg.OnDesiredState, OnRevoked: a.cfg.OnRevoked, OnManagers: a.cfg.OnManagers, OnDial: a.streams.Request, Log: a.cfg.Log,
		OnLease: func(lease exec.Lease) { a.renewGuards(w, lease) }, OnSpareImages: a.onSpareImages,
	})
	if err != nil {
		return nil, nil, err
	}
	a.setComponents(w, c)
	return w, c, nil
}

// renewGuards applies a lease for the containers of exclusive services.
func (a *Agent) renewGuards(w *worker.Worker, lease exec.Lease) {
	if a.cfg.Guards != nil {
		a.cfg.Guards.Renew(lease, func(task id.ID) bool { _, assigned := w.Desired(task); return assigned })
	}
	if a.cfg.ClusterVolumes != nil {
		a.cfg.ClusterVolumes.SetLease(lease)
	}
}

func (a *Agent) setComponents(w *worker.Worker, c *session.Client) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.worker, a.session = w, c
	a.conditions.sendTo(c)
}

func (a *Agent) components() (*worker.Worker, *session.Client) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.worker, a.session
}

// AnnounceStop sends the managers the reason why this node's session ends. Call it before ending
// Run's context. The agent opens no session after it.
func (a *Agent) AnnounceStop(ctx context.Context, kind modelv1.Farewell) error {
	_, c := a.components()
	if c == nil {
		return fmt.Errorf("announce stop: %w", session.ErrNoSession)
	}
	if err := c.AnnounceStop(ctx, kind); err != nil {
		return fmt.Errorf("announce stop: %w", err)
	}
	return nil
}

// AnnounceHostStop notifies the managers that the host shuts down, so that they place no
// more tasks here. It never blocks.
func (a *Agent) AnnounceHostStop() {
	if _, c := a.components(); c != nil {
		c.AnnounceHostStop()
	}
}

// ManagerConn returns the connection to the manager of the session. The sessions are spread over the managers, and so are calls on it.
func (a *Agent) ManagerConn() (grpc.ClientConnInterface, error) {
	_, c := a.components()
	if c == nil {
		return nil, session.ErrNoSession
	}
	return c.Conn()
}

// StopTasks stops all tasks because the host shuts down. It returns when all containers
// have ended, or an error when ctx ends. The agent starts no task after it.
func (a *Agent) StopTasks(ctx context.Context) error {
	w, _ := a.components()
	if w == nil {
		return errors.New("stop tasks: the agent is not running")
	}
	return w.StopWithHost(ctx)
}

// SaveNetworks is as in [worker.Worker].
func (a *Agent) SaveNetworks() {
	if w, _ := a.components(); w != nil {
		w.SaveNetworks()
	}
}

// Renewed reports that new connections use a new certificate. The agent moves the session
// to such a connection without a gap.
func (a *Agent) Renewed() {
	a.streams.Renewed()
	if _, c := a.components(); c != nil {
		c.Renewed()
	}
}

// Status is the state of the agent.
type Status struct {
	// Session is the state of the session with the managers.
	Session session.Status
	// Running is the number of running tasks.
	Running int
	// History and Index are the highest applied ones.
	History id.ID
	Index   uint64
	// Managers is the newest list of managers.
	Managers *cav1.ManagerList
}

// Status returns the agent's state; zero while it does not run.
func (a *Agent) Status() Status {
	w, c := a.components()
	if w == nil || c == nil {
		return Status{}
	}
	history, index := w.Position()
	return Status{Session: c.Status(), Running: w.Running(), History: history, Index: index, Managers: w.Managers()}
}
