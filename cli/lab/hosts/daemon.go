package hosts

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// StartDaemon starts "ctl daemon" on the host with additional flags and appends its output to
// DaemonLog. It returns when the process runs, which may be before the daemon serves.
func (h *Host) StartDaemon(ctx context.Context, flags ...string) error {
	return h.startDaemon(ctx, false, flags)
}

// LoadDaemon is like StartDaemon, but the daemon stops before its first instruction, until it receives SIGCONT.
func (h *Host) LoadDaemon(ctx context.Context, flags ...string) error {
	return h.startDaemon(ctx, true, flags)
}

// Daemon returns the daemon that was started last, or nil.
func (h *Host) Daemon() *Proc { return h.daemon }

func (h *Host) startDaemon(ctx context.Context, stopped bool, flags []string) error {
	if h.DaemonRuns() {
		return fmt.Errorf("lab: the daemon of %s is already running", h.name)
	}
	out, err := os.OpenFile(h.DaemonLog(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return fmt.Errorf("lab: daemon of %s: %w", h.name, err)
	}
	defer out.Close()
	p, err := h.start(ctx, request{Op: opSpawn, Argv: slices.Concat(h.DaemonWrapper, []string{BinDir + "/ctl", "daemon"}, flags), Stopped: stopped}, nil, out, out)
	if p != nil {
		h.daemon = p
	}
	return err
}

// DaemonLog returns the file with the output of all daemons that ran on the host.
func (h *Host) DaemonLog() string { return filepath.Join(h.dir, "log/daemon.log") }

// DaemonRuns reports whether the daemon started last is still running.
func (h *Host) DaemonRuns() bool {
	if h.daemon == nil || h.daemon.m != h.machine {
		return false
	}
	select {
	case <-h.daemon.done:
		return false
	default:
		return true
	}
}

// KillDaemon ends the daemon alone with SIGKILL. containerd and the containers continue
// to run.
func (h *Host) KillDaemon(ctx context.Context) error {
	return h.endDaemon(ctx, syscall.SIGKILL)
}

// StopDaemon stops the daemon as a service manager does.
func (h *Host) StopDaemon(ctx context.Context) error {
	return h.endDaemon(ctx, syscall.SIGTERM)
}

func (h *Host) endDaemon(ctx context.Context, s syscall.Signal) error {
	if !h.DaemonRuns() {
		return fmt.Errorf("lab: the daemon of %s is not running", h.name)
	}
	if err := h.daemon.Signal(ctx, s); err != nil {
		return err
	}
	_, err := h.daemon.Wait(ctx)
	return err
}

// LogTail returns the last bytes of DaemonLog.
func (h *Host) LogTail(bytes int64) string {
	f, err := os.Open(h.DaemonLog())
	if err != nil {
		return ""
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.Size() > bytes {
		_, _ = f.Seek(-bytes, io.SeekEnd)
	}
	data, _ := io.ReadAll(f)
	return string(data)
}
