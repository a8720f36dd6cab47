// Package node implements the daemon of one host. It loads the node's identity, then
// starts the agent, and the manager if the node's record has that role.
//
// It owns the state directory, the unix socket and the life cycle of a node: waiting for
// init or join, running as a member, leaving. It makes no decisions for the cluster. It
// receives the node's desired state over the agent's session.
//
// Invariants: a state directory has only one daemon. An identity is on disk before it is
// used. Starting or stopping this process does not affect containers, unless the host
// shuts down.
package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	sddaemon "github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/containerd/supervisor"
	"github.com/skep-project/skep/agent/freezer"
	"github.com/skep-project/skep/agent/userns"
	"github.com/skep-project/skep/agent/volume"
	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/bundle"
	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/node/metrics"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// Config configures a node. StateDir, RunDir and Log are required.
type Config struct {
	// StateDir holds files that must survive a reboot, RunDir the others.
	StateDir, RunDir string
	// Hostname is the node's host name. Empty means the kernel's.
	Hostname string
	// Advertise is the address at which others reach this node: an address or an
	// interface, with or without a port. Empty means the address from init or join,
	// updated when the machine's address changes.
	Advertise string
	// Containerd is the socket of an existing containerd. Empty means that the daemon
	// runs a bundled one.
	Containerd string
	// HostsDir contains the hosts.toml files of registries. Empty means containerd's
	// default.
	HostsDir string
	// LogDir contains the output of containers. Empty means /var/log/skep.
	LogDir string
	// CgroupParent is the parent cgroup of all containers. Empty means the runtime's
	// default.
	CgroupParent string
	// ImageCleanupAbove is the disk usage in percent above which the runtime removes
	// unused images. Zero means never.
	ImageCleanupAbove int
	// CredentialHelpers and CredentialHelperEnv are as in containerd.Config.
	CredentialHelpers   map[string]string
	CredentialHelperEnv []string
	// Devices are patterns for the devices of the host that containers may get.
	Devices []string
	// UsernsIDs are the ids for containers with user namespaces. Zero means userns.DefaultPool.
	UsernsIDs userns.Pool
	// GenericResources are the amounts of the resources that the operator defines, by kind.
	GenericResources map[string]int64
	// TunnelOnly is as in network.Config.
	TunnelOnly bool
	// BootIDFile is the file with the boot id. Empty means the kernel's.
	BootIDFile string
	// UnlockCommand is a shell command that prints the unlock key for a manager that
	// starts locked. Empty means that an operator enters the key. The command gets only
	// the environment UnlockEnv.
	UnlockCommand string
	UnlockEnv     []string
	// UnlockSaveCommand is a shell command that stores the unlock keys from its standard input where UnlockCommand finds them. It
	// requires UnlockCommand, and gets the same environment. Empty means that an operator stores them.
	UnlockSaveCommand string
	// BackupCommand is a shell command that stores the scheduled backup from its standard input. Empty means that
	// this node saves none. The command gets only the environment BackupEnv.
	BackupCommand string
	BackupEnv     []string
	// Metrics is the address for metrics and health checks. Zero disables them.
	Metrics metrics.Address
	// DockerSockets are the sockets at which the node serves Docker's API. They require DockerAPI.
	DockerSockets []DockerSocket
	DockerAPI     DockerAPI
	// FIPS is true if the cryptography of this process runs in FIPS 140-3 mode.
	// FIPSModule is the version of the cryptographic module.
	FIPS       bool
	FIPSModule string
	// Environment replaces the network and the container runtime for tests. Nil means the
	// machine's own.
	Environment *Environment
	// HostDown is closed when the host shuts down. The node then stops its containers
	// before itself, and the managers replace its tasks as they end. May be nil.
	HostDown <-chan struct{}
	// Log receives the log records. Required.
	Log *slog.Logger
}

// stopGrace limits how long the server waits for open calls when it stops.
const stopGrace = 10 * time.Second

// A Node is the daemon of one host.
type Node struct {
	cfg         Config
	state       *os.Root
	lock        io.Closer
	keys        *keystore.Store
	locker      *locker
	volumes     *volume.Manager
	holder      *ca.Holder
	server      *rpc.Server
	incarnation id.ID
	boot        []byte
	commands    chan command
	// containerdSocket is that of the bundled containerd; empty with another runtime.
	containerdSocket string
	// joinFailure is why a join has failed without a command that could print it. Only the goroutine of run uses it.
	joinFailure error

	mu     sync.Mutex // guards the fields below
	phase  localv1.State
	fault  error
	member *member
	wait   pendingJoin
	// leftovers counts the containers that this host ran under another node id.
	leftovers uint32
	// changed is closed and replaced when one of the fields above changes.
	changed chan struct{}
}

// Run runs the daemon until ctx ends or the host shuts down. It calls started, if set,
// once the daemon serves commands.
func Run(ctx context.Context, cfg Config, started func()) (err error) {
	n, err := open(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.lock.Close(), n.state.Close()) }()
	var containerd *supervisor.Supervisor
	if cfg.Containerd == "" && cfg.Environment == nil {
		if containerd, err = n.newSupervisor(); err != nil { // before the daemon counts as started
			return err
		}
		n.containerdSocket = containerd.Address()
	}
	socket, told, err := n.listenAll()
	if err != nil {
		return err
	}
	docker := n.listenDocker(ctx)
	// The server outlives ctx, so that calls during an orderly stop are answered.
	serving, stopServing := context.WithCancel(context.WithoutCancel(ctx))
	defer stopServing()
	asked := ctx // the node stops when it ends
	ctx, end := context.WithCancel(serving)
	defer end()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { n.awaitStop(ctx, asked); end(); return nil })
	g.Go(func() error { return n.server.ServeUnix(socket) })
	g.Go(func() error { n.volumes.Run(ctx, n.cfg.Log); return nil })
	if told != nil {
		g.Go(func() error { n.serveMetrics(ctx, told); return nil })
	}
	for _, d := range docker {
		g.Go(func() error { n.serveDocker(ctx, d); return nil })
	}
	if containerd != nil {
		if err := containerd.StopOutdated(ctx); err != nil {
			n.cfg.Log.WarnContext(ctx, "replacing the containerd of a former version failed, will retry at the next start", slog.Any("err", err))
		}
		g.Go(func() error { return superviseContainerd(ctx, containerd) })
	}
	g.Go(func() error {
		err := n.run(ctx)
		bye, stop := context.WithTimeout(serving, stopGrace)
		defer stop()
		_, _ = sddaemon.SdNotify(false, sddaemon.SdNotifyStopping) // fails without systemd, which is harmless
		n.server.Stop(bye)
		return err
	})
	_, _ = sddaemon.SdNotify(false, sddaemon.SdNotifyReady) // fails without systemd, which is harmless
	if started != nil {
		started()
	}
	return g.Wait()
}

// hostname returns the name that the operator has chosen, or else the present name of the host.
func (n *Node) hostname() string {
	present, _ := os.Hostname() // it does not fail on Linux
	return cmp.Or(n.cfg.Hostname, present)
}

// open locks the state directory and creates the components that need no identity.
func open(cfg Config) (*Node, error) {
	for _, dir := range []string{cfg.StateDir, cfg.RunDir} {
		if !filepath.IsAbs(dir) {
			return nil, fmt.Errorf("directory %q: want an absolute path", dir)
		}
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, fmt.Errorf("make directory: %w", err)
		}
	}
	n := &Node{cfg: cfg, volumes: volume.New(filepath.Join(cfg.StateDir, "volumes")), holder: &ca.Holder{}, incarnation: id.New(), commands: make(chan command), changed: make(chan struct{}), phase: localv1.State_STATE_INACTIVE}
	var err error
	if n.boot, err = bootID(cfg.BootIDFile); err != nil {
		return nil, err
	}
	if n.state, err = os.OpenRoot(cfg.StateDir); err != nil {
		return nil, fmt.Errorf("open state directory: %w", err)
	}
	if n.lock, err = durable.Lock(n.state, "lock"); err != nil {
		return nil, errors.Join(fmt.Errorf("state directory %s: %w", cfg.StateDir, err), n.state.Close())
	}
	if err := freezer.ThawAll(cfg.RunDir); err != nil {
		n.cfg.Log.Error("thawing the containers of an interrupted snapshot failed, will retry at the next start", slog.Any("err", err))
	}
	if err := n.openServices(); err != nil {
		return nil, errors.Join(err, n.lock.Close(), n.state.Close())
	}
	return n, nil
}

// openServices opens the key store and offers all services.
func (n *Node) openServices() error {
	if err := n.state.MkdirAll("keys", 0o700); err != nil {
		return err
	}
	dir, err := n.state.OpenRoot("keys")
	if err != nil {
		return err
	}
	if n.keys, err = keystore.Open(dir); err != nil {
		return err
	}
	n.locker = newLocker(n.keys, n.cfg)
	n.phase = n.firstPhase()
	n.server, err = rpc.NewServer(rpc.Config{Credential: n.holder, Managers: n.managerAddresses, Starting: n.managerStarting, Unavailable: n.unavailableReason, Log: n.cfg.Log})
	if err != nil {
		return err
	}
	for _, desc := range services {
		n.server.Offer(desc)
	}
	n.server.Mount(&localv1.Local_ServiceDesc, &local{node: n})
	return n.server.Check()
}

// listenAll opens the unix socket for ctl and, if configured, the address for metrics.
func (n *Node) listenAll() (socket, told net.Listener, err error) {
	if socket, err = n.listenUnix(); err != nil || n.cfg.Metrics.IsZero() {
		return socket, nil, err
	}
	if told, err = n.cfg.Environment.listenForMetrics(n.cfg.Metrics); err != nil {
		return nil, nil, errors.Join(err, socket.Close())
	}
	return socket, told, nil
}

// listenUnix opens the unix socket for ctl. Its mode is 0660, and the server also checks
// the user of each peer.
func (n *Node) listenUnix() (net.Listener, error) {
	path := filepath.Join(n.cfg.RunDir, "ctl.sock")
	if c, err := net.DialTimeout("unix", path, time.Second); err == nil {
		_ = c.Close() // it only showed that a daemon answers
		return nil, fmt.Errorf("another daemon answers on %s: start this one with another --run-dir", path)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("remove stale socket: %w", err)
	}
	if n.cfg.Environment != nil {
		return n.cfg.Environment.ListenUnix(path)
	}
	old := unix.Umask(0o117) // creates the socket with its final mode, so that no other user can connect before a chmod
	l, err := net.Listen("unix", path)
	unix.Umask(old)
	if err != nil {
		return nil, fmt.Errorf("listen for ctl: %w", err)
	}
	// Members of the socket's group may pass through the directory but not list it.
	if err := os.Chmod(n.cfg.RunDir, 0o711); err != nil { //nolint:gosec // search only, so that the socket's own mode decides
		return nil, errors.Join(fmt.Errorf("open run directory to the socket's group: %w", err), l.Close())
	}
	return l, nil
}

// newSupervisor returns an error if this host has no container runtime.
func (n *Node) newSupervisor() (*supervisor.Supervisor, error) {
	return supervisor.New(supervisor.Config{
		StateDir: filepath.Join(n.cfg.StateDir, "containerd"), RunDir: n.containerdRun(),
		BundleDirs: bundle.Parents(n.cfg.StateDir), HostsDir: n.cfg.HostsDir, CgroupPath: n.privateCgroup(), Log: n.cfg.Log,
	})
}

// superviseContainerd keeps the bundled containerd running. It does not stop containerd
// when ctx ends, so that containers survive a restart of the daemon.
func superviseContainerd(ctx context.Context, sup *supervisor.Supervisor) error {
	if err := sup.Run(ctx); err != nil && ctx.Err() == nil {
		return err
	}
	return nil
}

func (n *Node) containerdRun() string { return filepath.Join(n.cfg.RunDir, "containerd") }

// privateCgroup returns the cgroup of the bundled containerd and its shims. It is outside
// the daemon's systemd unit, because systemd would report left-over processes at each
// start of the daemon.
func (n *Node) privateCgroup() string {
	return filepath.Join(cmp.Or(n.cfg.CgroupParent, "/skep"), "containerd")
}

// containerdAddress returns the path of containerd's socket.
func (n *Node) containerdAddress() string {
	if n.cfg.Containerd != "" {
		return n.cfg.Containerd
	}
	return filepath.Join(n.containerdRun(), "containerd.sock")
}

// hello returns the first message of this node on every stream.
func (n *Node) hello() *rpcv1.Hello {
	return &rpcv1.Hello{
		Version: version.Version, FeatureLevel: version.FeatureLevel,
		Boot: n.boot, Incarnation: n.incarnation.Bytes(), Fips: n.cfg.FIPS,
	}
}

// bootID reads the kernel's boot id. It returns a random one if the file is too short.
func bootID(path string) ([]byte, error) {
	if path == "" {
		path = "/proc/sys/kernel/random/boot_id"
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("boot id: %w", err)
	}
	if len(text) < 16 {
		text = make([]byte, 16)
		_, _ = rand.Read(text) // never fails: the Go runtime would end the process
	}
	return text[:min(len(text), 36)], nil
}

// set records the node's state and wakes all waiters.
func (n *Node) set(phase localv1.State, mem *member, fault error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.phase, n.member, n.fault = phase, mem, fault
	close(n.changed)
	n.changed = make(chan struct{})
}

// get returns the node's state, its membership if it runs, and the current error.
func (n *Node) get() (localv1.State, *member, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.phase, n.member, n.fault
}

// changes returns a channel that is closed when the node's state changes.
func (n *Node) changes() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.changed
}

// managerAddresses returns the manager addresses that this node knows.
func (n *Node) managerAddresses() []string {
	_, mem, _ := n.get()
	if mem == nil {
		return nil
	}
	var out []string
	for _, m := range mem.managers().GetManagers() {
		out = append(out, m.GetAddress())
	}
	return out
}

// managerStarting reports whether this node is a raft member whose manager is starting or
// stopping without an error. Callers then get a retryable error.
func (n *Node) managerStarting() bool {
	ms, err := readManagerState(n.state)
	if err != nil || ms.Member == 0 {
		return false
	}
	_, mem, fault := n.get()
	return fault == nil && (mem == nil || mem.snapshot().fault == nil)
}

// errInactive returns the error for an action that needs a cluster.
func errInactive() error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "this node is not part of a swarm"),
		`start one with "ctl swarm init", or join one with "ctl swarm join"`)
}
