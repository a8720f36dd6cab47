// Package containerd runs the agent's containers in containerd.
//
// It turns a task into a container: snapshot, OCI spec, limits and process, up to the exit.
// Package images provides the image, package worker chooses the tasks, package task handles
// retries, and package supervisor runs the bundled containerd.
//
// State that must outlive this process is stored in the container's labels: that the
// container was started, that it must not be started any more, and its exit. So a later
// process continues where this one stopped.
//
// Invariant: a container's process is started at most once. Its exit is written to the
// labels before the process is deleted.
package containerd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/v2/client"
	contentproxy "github.com/containerd/containerd/v2/core/content/proxy"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/containerd/log"
	"github.com/sirupsen/logrus"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/agent/containerd/devices"
	"github.com/skep-project/skep/agent/containerd/images"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/freezer"
	"github.com/skep-project/skep/agent/logs"
	"github.com/skep-project/skep/agent/snapshot"
	"github.com/skep-project/skep/agent/userns"
	"github.com/skep-project/skep/internal/hostsfile"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/keylock"
)

// runcRuntime is containerd's name for the shim of runc.
const runcRuntime = "io.containerd.runc.v2"

// Config configures a Runtime. Fields without "Required" may be zero.
type Config struct {
	// Address is the path of containerd's socket. Required.
	Address string
	// Namespace is the containerd namespace of the containers. Empty means "skep".
	Namespace string
	// Cluster and Node identify the containers of this runtime. Required.
	Cluster, Node id.ID
	// StateDir is an absolute path. Its directory "tasks" holds each task's log and the
	// files that are mounted into its container. Required.
	StateDir string
	// RunDir holds the pipes of additional processes in containers, and temporary files. Empty means StateDir.
	RunDir string
	// BundleDirs are the places for the programs that this one contains, see bundle.Parents.
	BundleDirs []string
	// HostsDir is the directory of containerd's hosts.toml files. Empty means
	// /etc/containerd/certs.d.
	HostsDir string
	// CredentialHelpers maps registries, in lower case, to the programs that know a login for them: paths or
	// names in PATH. They get the environment CredentialHelperEnv.
	CredentialHelpers   map[string]string
	CredentialHelperEnv []string
	// CgroupParent is the parent cgroup of all containers, an absolute path below the
	// root of each hierarchy. Empty means "/skep".
	CgroupParent string
	// FreezerCgroup is the cgroup of the process that pauses containers, with cgroup v2. Empty means the daemon's.
	FreezerCgroup string
	// Snapshotter is the snapshotter to use. Empty means overlayfs where it works, else
	// native.
	Snapshotter string
	// ImageCleanupAbove is the usage of the image disk, in percent, above which images
	// that no task needs are removed. Zero means that they are never removed.
	ImageCleanupAbove int
	// LogBytes is the size limit of a task's log without Output. The newest part of a longer
	// log moves to "log.1", and the log starts empty. Zero means 10 MiB.
	LogBytes int64
	// Output stores the output of containers. Without it, the output of a task goes to the file
	// "log" in its directory.
	Output Output
	// Network connects the containers of tasks with networks. Without it, such tasks are
	// rejected, and their network namespaces from an earlier process remain.
	Network exec.Network
	// Guards end the containers of exclusive services. Without them, the tasks of such services are rejected.
	Guards exec.Guards
	// Identities keep the certificates of services. Without them, tasks with an identity are rejected.
	Identities exec.Identities
	// Volumes manages the volumes of this host. Without it, tasks with volumes are rejected.
	Volumes exec.Volumes
	// Devices are patterns for the devices of the host that containers may get, see package devices.
	Devices []string
	// UsernsIDs are the ids for containers with user namespaces. Zero means userns.DefaultPool.
	UsernsIDs userns.Pool
	// GenericResources are the amounts of the resources that the operator defines, by kind.
	GenericResources map[string]int64
	// Log receives the runtime's log records. Required.
	Log *slog.Logger
}

// Output stores the output of containers.
type Output interface {
	// Create creates the pipes for the output of a task and returns their paths.
	Create(logs.Task) (stdout, stderr string, err error)
	// End completes the log of a task whose container has ended.
	End(task id.ID) error
	// Remove removes the stored output of a task, whose container has ended.
	Remove(task id.ID) error
}

func (c Config) withDefaults() (Config, error) {
	c.Namespace = orDefault(c.Namespace, "skep")
	c.HostsDir = orDefault(c.HostsDir, hostsfile.DefaultDir)
	c.CgroupParent = orDefault(c.CgroupParent, "/skep")
	c.RunDir = orDefault(c.RunDir, c.StateDir)
	c.UsernsIDs = cmp.Or(c.UsernsIDs, userns.DefaultPool)
	c.Address = strings.TrimPrefix(c.Address, "unix://")
	if c.LogBytes == 0 {
		c.LogBytes = 10 << 20
	}
	return c, errors.Join(
		check(filepath.IsAbs(c.Address), "address %q: want the absolute path of containerd's socket", c.Address),
		check(filepath.IsAbs(c.StateDir), "state directory %q: want an absolute path", c.StateDir),
		check(filepath.IsAbs(c.CgroupParent), "cgroup parent %q: want an absolute path", c.CgroupParent),
		check(!c.Cluster.IsZero(), "cluster: missing"),
		check(!c.Node.IsZero(), "node: missing"),
		check(c.ImageCleanupAbove >= 0 && c.ImageCleanupAbove < 100, "image cleanup above %d %%: want 0 to 99", c.ImageCleanupAbove),
		check(c.LogBytes >= 4096, "log size %d: below 4096 bytes", c.LogBytes),
		check(c.Log != nil, "log: missing"))
}

func orDefault(s, otherwise string) string {
	if s == "" {
		return otherwise
	}
	return s
}

func check(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// A Runtime is the [exec.Runtime] of one containerd. It connects at its first use, and
// again after each restart of containerd.
type Runtime struct {
	*images.Store // the daemon finds its methods through optional interfaces of the runtime

	cfg        Config
	host       hostSupport
	ranges     *userns.Ranges
	hasUserns  atomic.Bool // see usernsFault
	client     *client.Client
	conn       *grpc.ClientConn // used by client
	locks      keylock.Locks    // by container; "snapshots TEAM"
	copies     sync.Map         // by the name of a team: a channel with an element for each running copy
	launches   fairSlots
	started    broadcaster
	shortages  shortages
	detached   sync.WaitGroup // of the goroutines that wait for detached processes
	devices    *devices.Offers
	discardLog *log.Entry
	warnedOld  sync.Once       // about a containerd that does not sync layers
	former     []formerProcess // found before this runtime starts any

	chosenSnapshotter atomic.Pointer[string] // see snapshotter

	// These are for the snapshots of volumes.
	gate     freezer.Gate // by container, and by volumeKeys
	claims   snapshot.Claims
	released chan struct{} // capacity 1: a snapshot has lost its claim
	claimed  chan struct{} // capacity 1: there can be a new claim

	startTimeout time.Duration // the constant, except in tests
}

var _ exec.Runtime = (*Runtime)(nil)

// New returns a Runtime for the containerd at cfg.Address, which need not answer yet. The
// caller must call Close.
func New(cfg Config) (*Runtime, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("containerd runtime: %w", err)
	}
	offers, err := devices.New(cfg.Devices)
	if err != nil {
		return nil, fmt.Errorf("containerd runtime: %w", err)
	}
	if err := os.MkdirAll(filepath.Join(cfg.StateDir, "tasks"), 0o700); err != nil {
		return nil, fmt.Errorf("containerd runtime: %w", err)
	}
	ranges, err := userns.OpenRanges(filepath.Join(cfg.StateDir, "ids"), cfg.UsernsIDs)
	if err != nil {
		return nil, fmt.Errorf("containerd runtime: %w", err)
	}
	conn, err := dial(cfg.Address)
	if err != nil {
		return nil, fmt.Errorf("containerd runtime: %w", err)
	}
	store := images.LimitMetadata(contentproxy.NewContentStore(conn))
	c, err := client.NewWithConn(conn, client.WithDefaultRuntime(runcRuntime), client.WithServices(client.WithContentStore(store)))
	if err != nil {
		return nil, fmt.Errorf("containerd runtime: %w", errors.Join(err, conn.Close()))
	}
	r := &Runtime{cfg: cfg, host: thisHost(), ranges: ranges, client: c, conn: conn, launches: fairSlots{slots: newSlots()},
		devices: offers, discardLog: newDiscardLog(), startTimeout: startTimeout}
	r.Store = r.newImageStore()
	r.claims, r.released = snapshot.Claims(filepath.Join(cfg.RunDir, "volume-snapshots")), make(chan struct{}, 1)
	r.claimed = make(chan struct{}, 1)
	r.former = r.formerProcesses()
	return r, nil
}

// Close closes the connection after all downloads have ended. Containers stay as they
// are.
func (r *Runtime) Close() error {
	r.Store.Close()
	err := r.client.Close() // also ends the waits for detached processes
	r.detached.Wait()
	if len(r.released) > 0 { // a node that leaves its swarm removes its containers without Run
		err = errors.Join(err, r.sweepSnapshots())
	}
	return err
}

// Run ends the programs that users ran through a former daemon, and frees the files of its loads. It enforces the size limit of the
// tasks' logs, the limits of all teams and the usage limit of the image disk, and deletes the snapshots of ended tasks, until ctx ends.
// It also notes when containers lack memory or CPU time.
func (r *Runtime) Run(ctx context.Context) error {
	var cleanup sync.WaitGroup
	defer cleanup.Wait()
	cleanup.Go(func() { r.endFormerProcesses(ctx) })
	cleanup.Go(func() { r.Store.Run(ctx) })
	cleanup.Go(func() { r.refreshProfile(ctx) })
	cleanup.Go(func() { r.keepSweepingSnapshots(ctx) })
	cleanup.Go(func() { r.watchSnapshotDisks(ctx) })
	cleanup.Go(func() { r.watchShortages(ctx) })
	tick := time.NewTicker(5 * time.Second)
	defer tick.Stop()
	resolv := "" // what the containers on the host's network have
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			var err error
			if resolv, err = r.followResolv(hostResolvConf, resolv); err != nil {
				r.cfg.Log.WarnContext(ctx, "copying the host's resolv.conf to containers failed, will retry", slog.Any("err", err))
			}
			if err := r.limitTeams(); err != nil { // the start of a task reports it
				r.cfg.Log.DebugContext(ctx, "adapting the limits of teams failed, will retry", slog.Any("err", err))
			}
			if err := r.truncateLogs(); err != nil {
				r.cfg.Log.WarnContext(ctx, "truncating task logs failed, will retry", slog.Any("err", err))
			}
		}
	}
}

// withNamespace returns ctx with the containerd namespace of the containers. It also silences the
// log of containerd's client, which returns the important errors.
func (r *Runtime) withNamespace(ctx context.Context) context.Context {
	return log.WithLogger(namespaces.WithNamespace(ctx, r.cfg.Namespace), r.discardLog)
}

func newDiscardLog() *log.Entry {
	l := logrus.New()
	l.SetOutput(io.Discard)
	return logrus.NewEntry(l)
}

// wrapError adds the operation to an error of containerd. It marks the error as
// [exec.ErrUnavailable] if containerd does not answer.
func (r *Runtime) wrapError(what string, err error) error {
	switch {
	case err == nil:
		return nil
	case exec.Unavailable(err):
		return fmt.Errorf("%s: containerd at %s: %w: %w", what, r.cfg.Address, exec.ErrUnavailable, err)
	case errdefs.IsNotFound(err):
		return fmt.Errorf("%s: %w: %w", what, exec.ErrGone, err)
	default:
		return fmt.Errorf("%s: %w", what, err)
	}
}
