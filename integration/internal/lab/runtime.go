package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// StopShim stops the shim of a task's container with SIGSTOP, until ContinueShim or the end of the host. The container
// continues to run, but containerd gets no answers about it.
func (h *Host) StopShim(ctx context.Context, task string) error {
	pid, err := h.shimOf(ctx, task)
	if err == nil {
		err = h.Signal(ctx, pid, syscall.SIGSTOP)
	}
	if err != nil {
		return fmt.Errorf("lab: stop the shim of task %s on %s: %w", task, h.Name(), err)
	}
	return nil
}

// ContinueShim undoes StopShim. It does nothing if the shim has been killed since.
func (h *Host) ContinueShim(ctx context.Context, task string) error {
	pid, err := h.shimOf(ctx, task)
	if err == nil {
		err = h.Signal(ctx, pid, syscall.SIGCONT)
	}
	if err != nil && !errors.Is(err, errNoShim) {
		return fmt.Errorf("lab: continue the shim of task %s on %s: %w", task, h.Name(), err)
	}
	return nil
}

var errNoShim = errors.New("the task has no shim")

// shimOf returns the id of a task's shim in the host's PID namespace.
func (h *Host) shimOf(ctx context.Context, task string) (int, error) {
	pids, err := h.Pids(ctx, "containerd-shim-runc-v2")
	if err != nil {
		return 0, err
	}
	for _, pid := range pids {
		line, _ := os.ReadFile(h.MachinePath(fmt.Sprintf("/proc/%d/cmdline", pid))) // fails for a shim that has just ended
		if strings.Contains(string(line), task) {
			return pid, nil
		}
	}
	return 0, errNoShim
}

// DamageContainerd zeroes containerd's database except for its two header pages, as a disk can that loses power.
// containerd then fails at each start, until RepairContainerd. The host must be off.
func (h *Host) DamageContainerd() error {
	if h.Up() {
		return fmt.Errorf("lab: damage containerd of %s: the host is on", h.Name())
	}
	database := filepath.Join(h.containerdRoot(), "io.containerd.metadata.v1.bolt/meta.db")
	info, err := os.Stat(database)
	if err == nil {
		err = errors.Join(os.Truncate(database, 2*int64(os.Getpagesize())), os.Truncate(database, info.Size()))
	}
	if err != nil {
		return fmt.Errorf("lab: damage containerd of %s: %w", h.Name(), err)
	}
	return nil
}

// RepairContainerd deletes containerd's root directory with its images, as an operator does after DamageContainerd.
// The daemon must not run.
func (h *Host) RepairContainerd() error {
	if h.DaemonRuns() {
		return fmt.Errorf("lab: repair containerd of %s: the daemon runs", h.Name())
	}
	if err := os.RemoveAll(h.containerdRoot()); err != nil {
		return fmt.Errorf("lab: repair containerd of %s: %w", h.Name(), err)
	}
	return nil
}

func (h *Host) containerdRoot() string { return filepath.Join(h.stateDir(), "containerd/root") }
