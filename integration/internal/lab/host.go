package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/skep-project/skep/cli/lab/hosts"
)

// A Host is one host of a lab, with the faults of its network, disk and clock.
type Host struct {
	*hosts.Host

	ahead    time.Duration   // difference of the host's time from the machine's
	disk     bool            // StateDir is on its own disk
	stalled  bool            // that disk blocks every write
	drops    map[string]drop // by the sender's hardware address, what this host drops
	filtered bool            // a packet filter was installed in this boot
}

// Up reports whether the host is on. The zero Host is off.
func (h *Host) Up() bool { return h.Host != nil && h.Host.Up() }

// Start boots the host for the first time.
func (h *Host) Start(ctx context.Context) error { return h.Boot(ctx) }

// A Proc is a running or ended process on a host.
type Proc struct {
	*hosts.Proc
	host *Host
}

// Spawn starts a command in the background. out gets its standard output and error.
func (h *Host) Spawn(ctx context.Context, out *os.File, argv ...string) (*Proc, error) {
	p, err := h.Host.Spawn(ctx, out, argv...)
	if err != nil {
		return nil, err
	}
	return &Proc{p, h}, nil
}

// Pids returns the ids, in the host's PID namespace, of the processes with the given
// name.
func (h *Host) Pids(ctx context.Context, name string) ([]int, error) {
	r, err := h.Exec(ctx, "busybox", "pidof", name)
	if err != nil {
		return nil, err
	}
	var pids []int
	for field := range strings.FieldsSeq(r.Stdout) {
		pid, err := strconv.Atoi(field)
		if err != nil {
			return nil, fmt.Errorf("lab: pids of %s on %s: %w", name, h.Name(), err)
		}
		pids = append(pids, pid)
	}
	return pids, nil
}

// KillAll ends every process with the given name on the host with SIGKILL.
func (h *Host) KillAll(ctx context.Context, name string) error {
	pids, err := h.Pids(ctx, name)
	if err != nil {
		return err
	}
	if len(pids) == 0 {
		return fmt.Errorf("lab: no process %s on %s", name, h.Name())
	}
	var all []error
	for _, pid := range pids {
		all = append(all, h.Signal(ctx, pid, syscall.SIGKILL))
	}
	return errors.Join(all...)
}
