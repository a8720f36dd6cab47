// Package supervisor supervises the bundled containerd: it starts, adopts and restarts it.
//
// It owns containerd's configuration, process, socket and lock. When it restarts
// containerd, it saves the exits of containers that ended meanwhile. Package containerd
// runs the containers.
//
// Invariants: one daemon at a time supervises a state directory. A containerd that
// answers is never started twice. Only Stop and StopOutdated end such a containerd, so it
// outlives the daemon, and the containers outlive both.
package supervisor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/detached"
	"github.com/skep-project/skep/internal/bundle"
)

// maxSocketPath is the kernel's limit for the path of a socket, less the length of
// ".ttrpc".
const maxSocketPath = 107 - len(".ttrpc")

// Config configures a Supervisor.
type Config struct {
	// StateDir is the absolute path for images and containers. Required.
	StateDir string
	// RunDir is the absolute path for sockets and other files that a reboot may delete.
	// Required.
	RunDir string
	// BinDir is searched for containerd, containerd-shim-runc-v2 and runc before PATH.
	// Empty means the directory of this program.
	BinDir string
	// BundleDirs are the places for the runtime that this program contains, see [bundle.Parents]. If it contains one, BinDir and
	// PATH do not count. Empty means that the supervisor does not look for one.
	BundleDirs []string
	// HostsDir is containerd's directory of hosts.toml files. Empty means
	// /etc/containerd/certs.d.
	HostsDir string
	// CgroupPath is the cgroup for containerd. Empty means that it stays in the daemon's.
	CgroupPath string
	// Log receives the supervisor's log records. Required.
	Log *slog.Logger
}

func (c Config) withDefaults() (Config, error) {
	if c.HostsDir == "" {
		c.HostsDir = "/etc/containerd/certs.d"
	}
	if c.BinDir == "" {
		self, err := os.Executable()
		if err != nil {
			return c, err
		}
		c.BinDir = filepath.Dir(self)
	}
	return c, errors.Join(
		check(filepath.IsAbs(c.StateDir), "state directory %q: want an absolute path", c.StateDir),
		check(filepath.IsAbs(c.RunDir), "run directory %q: want an absolute path", c.RunDir),
		check(filepath.IsAbs(c.BinDir), "binary directory %q: want an absolute path", c.BinDir),
		check(len(socketIn(c.RunDir)) <= maxSocketPath, "run directory %q: too long for a socket's name; want at most %d bytes",
			c.RunDir, maxSocketPath-len(socketIn(""))),
		check(c.Log != nil, "log: missing"))
}

func check(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, args...)
}

func socketIn(runDir string) string { return filepath.Join(runDir, "containerd.sock") }

// A Supervisor starts, adopts and restarts one containerd.
type Supervisor struct {
	cfg   Config
	tools tools
	ready chan struct{} // closed at containerd's first answer
}

// New checks the configuration and finds or unpacks the binaries. It starts nothing.
func New(cfg Config) (*Supervisor, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("private containerd: %w", err)
	}
	t, err := chooseTools(cfg)
	if err != nil {
		return nil, fmt.Errorf("private containerd: %w", err)
	}
	return &Supervisor{cfg: cfg, tools: t, ready: make(chan struct{})}, nil
}

// Address returns the path of containerd's socket.
func (s *Supervisor) Address() string { return socketIn(s.cfg.RunDir) }

// Ready returns a channel that is closed when containerd answers for the first time after
// the start of Run.
func (s *Supervisor) Ready() <-chan struct{} { return s.ready }

// Run keeps containerd running until ctx ends, and leaves it running then. It returns an
// error only if another daemon supervises the same directory or the directory cannot be
// used. After later errors it retries.
func (s *Supervisor) Run(ctx context.Context) error {
	unlock, err := s.lock()
	if err != nil {
		return fmt.Errorf("private containerd: %w", err)
	}
	defer unlock()
	if err := bundle.RemoveUnused(s.cfg.BundleDirs, filepath.Dir(s.tools.containerd)); err != nil {
		s.cfg.Log.WarnContext(ctx, "removing the container runtimes of former versions failed, will retry at the next start", slog.Any("err", err))
	}
	detached.Repeat(ctx, s.superviseOnce, func(err error, pause time.Duration) {
		s.cfg.Log.ErrorContext(ctx, "containerd ended, will restart it",
			slog.Any("err", err), slog.Duration("in", pause), slog.String("output", s.outputFile()))
	})
	return nil
}

// lock creates the directories and takes the lock.
func (s *Supervisor) lock() (unlock func(), err error) {
	for _, dir := range []string{s.cfg.StateDir, s.cfg.RunDir} {
		if err := os.MkdirAll(dir, 0o711); err != nil {
			return nil, err
		}
	}
	// Containers with user namespaces reach their root directory through RunDir. An earlier version can have created it with mode 0700.
	if err := os.Chmod(s.cfg.RunDir, 0o711); err != nil { //nolint:gosec // search only
		return nil, err
	}
	return detached.Lock(s.cfg.RunDir, "containerd.lock")
}

// superviseOnce adopts the running containerd or starts one, and returns when that or ctx has
// ended.
func (s *Supervisor) superviseOnce(ctx context.Context) error {
	p, err := s.adopt(ctx)
	if err != nil {
		return err
	}
	var missed []containerd.MissedExit
	if p == nil {
		missed = containerd.FindMissedExits(ctx, filepath.Join(s.cfg.RunDir, "state", "io.containerd.runtime.v2.task"))
		if p, err = s.start(ctx); err != nil {
			return err
		}
	}
	defer p.Release()
	if err := s.waitForAnswer(ctx, p); err != nil {
		return err
	}
	if err := containerd.RecordExits(ctx, s.Address(), missed); err != nil {
		s.cfg.Log.WarnContext(ctx, "storing the exits of containers that ended while containerd was down failed", slog.Any("err", err))
	}
	if err := detached.WritePIDFile(s.pidFile(), p.PID); err != nil {
		return err
	}
	s.reportReady(ctx, p)
	return s.monitor(ctx, p)
}

// reportReady logs that containerd answers and closes the ready channel.
func (s *Supervisor) reportReady(ctx context.Context, p *detached.Process) {
	s.cfg.Log.InfoContext(ctx, "containerd is ready",
		slog.String("addr", s.Address()), slog.Int("pid", p.PID), slog.Bool("adopted", p.Adopted()))
	select {
	case <-s.ready:
	default:
		close(s.ready)
	}
}
