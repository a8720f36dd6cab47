package supervisor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/detached"
)

// start starts containerd in its own session, with its output in a file, so that it does
// not depend on this process.
func (s *Supervisor) start(ctx context.Context) (*detached.Process, error) {
	major, err := s.tools.major(ctx)
	if err != nil {
		return nil, err
	}
	config := s.configFile()
	if err := os.WriteFile(config, []byte(s.config(major)), 0o600); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(s.tempDir(), 0o700); err != nil {
		return nil, err
	}
	p, err := detached.Command{
		Path: s.tools.containerd, Args: []string{"--config", config}, Dir: "/", SearchPath: s.tools.path,
		OutputFile: s.outputFile(), CgroupPath: s.cfg.CgroupPath,
		// The shims write a temporary file for each health check. Any user can fill /tmp, and XDG_RUNTIME_DIR ends with a login.
		Env: []string{"TMPDIR=" + s.tempDir(), "XDG_RUNTIME_DIR="},
	}.Start()
	if err != nil {
		return nil, err
	}
	if err := detached.WritePIDFile(s.pidFile(), p.PID); err != nil {
		return nil, errors.Join(err, p.Kill())
	}
	return p, nil
}

func (s *Supervisor) configFile() string { return filepath.Join(s.cfg.RunDir, "containerd.toml") }
func (s *Supervisor) pidFile() string    { return filepath.Join(s.cfg.RunDir, "containerd.pid") }
func (s *Supervisor) tempDir() string    { return filepath.Join(s.cfg.RunDir, "tmp") }
func (s *Supervisor) outputFile() string { return filepath.Join(s.cfg.StateDir, "containerd.log") }

// find returns the containerd that serves the socket or is starting; nil if there is none.
func (s *Supervisor) find() (*detached.Process, error) {
	pid := containerd.Listener(s.Address())
	if pid == 0 {
		pid = s.readPIDFile()
	}
	if pid == 0 {
		return nil, nil
	}
	p, err := detached.Open(pid)
	if errors.Is(err, unix.ESRCH) {
		return nil, nil
	}
	return p, err
}

// outdatedTimeout limits the wait for the end of an outdated containerd, which a hung disk can delay. The daemon then
// starts anyway.
const outdatedTimeout = 2 * time.Second

// StopOutdated ends a running containerd whose program is not the one that Run would start, so that the fixes of an
// upgrade take effect without a reboot. Containers and their shims continue. Call it before Run, and before any client
// uses containerd: it kills the process.
func (s *Supervisor) StopOutdated(ctx context.Context) error {
	unlock, err := s.lock()
	if err != nil {
		return err
	}
	defer unlock()
	p, err := s.find()
	if p == nil {
		return err
	}
	defer p.Release()
	program, err := os.Stat(s.tools.containerd)
	if err != nil || p.Runs(program) {
		return err
	}
	if _, err := s.tools.major(ctx); err != nil { // an outdated containerd is better than a damaged one
		return err
	}
	s.cfg.Log.InfoContext(ctx, "the program of containerd has changed, will restart it", slog.Int("pid", p.PID), slog.String("program", s.tools.containerd))
	if err := p.Signal(syscall.SIGKILL); err != nil {
		return err
	}
	if ended, err := p.EndsWithin(outdatedTimeout); !ended {
		return errors.Join(fmt.Errorf("process %d still runs %v after SIGKILL", p.PID, outdatedTimeout), err)
	}
	// Clients wait for a missing socket, but fail at once at one without a listener.
	return os.RemoveAll(s.Address())
}

// adopt returns the running containerd; nil if there is none. It kills one that does not answer.
func (s *Supervisor) adopt(ctx context.Context) (*detached.Process, error) {
	p, err := s.find()
	if p == nil {
		return nil, err
	}
	err = s.waitForAnswer(ctx, p)
	switch {
	case err == nil:
		return p, nil
	case errors.Is(err, detached.ErrEnded):
		p.Release()
		return nil, nil
	case ctx.Err() != nil:
		p.Release()
		return nil, ctx.Err()
	}
	defer p.Release()
	return nil, errors.Join(err, p.Signal(syscall.SIGKILL), p.Wait(ctx))
}

// readPIDFile returns the process in the pid file if that is a containerd of this
// configuration, else 0.
func (s *Supervisor) readPIDFile() int {
	return detached.ReadPIDFile(s.pidFile(), s.configFile())
}
