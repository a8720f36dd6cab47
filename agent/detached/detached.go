// Package detached starts and supervises processes that outlive the daemon, such as the
// DNS server, so that a restart or an upgrade of the daemon does not interrupt them.
//
// A Supervisor starts one command of ctl, adopts the running process when the daemon
// starts again, restarts it when it ends, and replaces it when it runs another version
// than the daemon. The caller writes the files that the process reads, and calls Reload
// after a change. The process calls signal.Notify for SIGHUP, reads its files, starts its
// work and calls ReportReady. Package agent/containerd/supervisor uses only the functions
// for single processes, because containerd needs other checks.
//
// Invariants: one daemon at a time supervises a process. Only Stop and StopAll end a
// process for good. A daemon that dies at any moment leaves no process that the next one
// does not find.
package detached

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Config configures a Supervisor. Name, RunDir, OutputFile and Log are required.
type Config struct {
	// Name is the command of ctl that runs in the process, such as "dns-server".
	Name string
	// Args are the other arguments. Their paths must be absolute.
	Args []string
	// Program is the program that has the command. Empty means this program.
	Program string
	// RunDir is the run directory of the daemon. The working directory of the process is
	// detached/NAME in it.
	RunDir string
	// OutputFile is the absolute path of the file for the output of the process. What is
	// older than the last 8 MiB may be deleted.
	OutputFile string
	// CgroupPath is the cgroup of the process with cgroup v2. Empty means the daemon's.
	CgroupPath string
	// File returns a file that each new process inherits, see [InheritedFile]. The supervisor does not close
	// it, so what the file contains can outlive a process. May be nil.
	File func() (*os.File, error)
	// Overlap allows two processes at once. A process of another version then runs until the
	// new one is ready.
	Overlap bool
	// Log receives the supervisor's log records.
	Log *slog.Logger
}

func (c Config) withDefaults() (Config, error) {
	if c.Program == "" {
		self, err := os.Executable()
		if err != nil {
			return c, err
		}
		c.Program = self
	}
	var errs []error
	for _, path := range []string{c.RunDir, c.OutputFile, c.Program} {
		if !filepath.IsAbs(path) {
			errs = append(errs, fmt.Errorf("path %q: want an absolute path", path))
		}
	}
	if c.Name == "" || filepath.Base(c.Name) != c.Name {
		errs = append(errs, fmt.Errorf("name %q: want a command of ctl", c.Name))
	}
	if c.Log == nil {
		errs = append(errs, errors.New("log: missing"))
	}
	return c, errors.Join(errs...)
}

// A Supervisor starts, adopts, replaces and restarts one process.
type Supervisor struct {
	cfg Config
	dir string

	mu        sync.Mutex // guards the fields below
	processes []*Process // that Reload signals
	status    Status
	started   chan struct{} // closed while a process runs
}

// Status is the status of a supervised process.
type Status struct {
	// PID is the process that runs; 0 if none does.
	PID int
	// Since is the time at which the process started.
	Since time.Time
	// Restarts counts the restarts after errors since the daemon started.
	Restarts uint64
	// LastError is the last error since the daemon started; nil if there was none.
	LastError error
}

// New checks the configuration. It starts nothing.
func New(cfg Config) (*Supervisor, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("detached process: %w", err)
	}
	return &Supervisor{cfg: cfg, dir: filepath.Join(parentDir(cfg.RunDir), cfg.Name), started: make(chan struct{})}, nil
}

// parentDir returns the directory with the working directories of all detached processes.
func parentDir(runDir string) string { return filepath.Join(runDir, "detached") }

// Run keeps the process running until ctx ends, and leaves it running then. It returns an
// error only if another daemon supervises the process or its directory cannot be used.
// After later errors it retries.
func (s *Supervisor) Run(ctx context.Context) error {
	unlock, err := lock(s.dir)
	if err != nil {
		return fmt.Errorf("%s: %w", s.cfg.Name, err)
	}
	defer unlock()
	defer s.release()
	Repeat(ctx, s.superviseOnce, func(err error, pause time.Duration) {
		s.recordError(err)
		s.cfg.Log.ErrorContext(ctx, "a detached process failed, will restart it", slog.String("name", s.cfg.Name),
			slog.Any("err", err), slog.Duration("in", pause), slog.String("output", s.cfg.OutputFile))
	})
	return nil
}

// lock creates the working directory of a process and locks it. Only the daemon's user can
// enter the directory, because find trusts the processes in it.
func lock(dir string) (unlock func(), err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	return Lock(dir, "lock")
}

// Reload makes the process read its files again, by SIGHUP. A process that starts reads
// them anyway.
func (s *Supervisor) Reload() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var errs []error
	for _, p := range s.processes {
		errs = append(errs, p.Signal(unix.SIGHUP))
	}
	return errors.Join(errs...)
}

// AwaitStart returns when a process runs, or the error of ctx.
func (s *Supervisor) AwaitStart(ctx context.Context) error {
	s.mu.Lock()
	started := s.started
	s.mu.Unlock()
	select {
	case <-started:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Status returns the status of the process.
func (s *Supervisor) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

// IsRunning reports whether the process runs, also if this supervisor has not adopted it.
func (s *Supervisor) IsRunning() bool {
	running, _ := find(s.dir) // a process that cannot be found counts as ended
	for _, p := range running {
		p.Release()
	}
	return len(running) > 0
}

// Stop ends the process for good and returns when it has ended. Call it after Run has
// returned.
func (s *Supervisor) Stop(ctx context.Context) error {
	if err := stop(ctx, s.dir); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.recordEnd()
	return nil
}

// StopAll ends all detached processes of the daemon with this run directory, also those
// that only an earlier version of the daemon starts. Call it after every Run has returned.
func StopAll(ctx context.Context, runDir string) error {
	dirs, err := filepath.Glob(filepath.Join(parentDir(runDir), "*"))
	for _, dir := range dirs {
		err = errors.Join(err, stop(ctx, dir))
	}
	return err
}

// stop ends the processes with the working directory dir.
func stop(ctx context.Context, dir string) error {
	unlock, err := lock(dir)
	if err != nil {
		return fmt.Errorf("stop %s: %w", filepath.Base(dir), err)
	}
	defer unlock()
	running, err := find(dir)
	err = errors.Join(err, terminate(ctx, running))
	for _, p := range running {
		p.Release()
	}
	if err == nil {
		err = os.RemoveAll(filepath.Join(dir, "pid"))
	}
	if err != nil {
		return fmt.Errorf("stop %s: %w", filepath.Base(dir), err)
	}
	return nil
}
