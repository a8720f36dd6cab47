package exectest

import (
	"context"

	"github.com/skep-project/skep/agent/exec"
)

// Calls is a set of calls to a runtime or a disk.
type Calls uint16

// The calls that can hang.
const (
	Reads   Calls = 1 << iota // all calls of the runtime, as if its daemon were stopped
	Writes                    // all calls that store something, as on a frozen disk
	Shims                     // all calls for processes
	Starts                    // Start, before the process runs
	Started                   // Start, after the process runs
	Exits                     // Wait, after the end of the process
	Stops                     // Shutdown
	Kills                     // ForceStop, as for a process that waits in the kernel
	Journal                   // AwaitJournal
)

// Hang makes calls wait until their context ends, or until the next Hang leaves them out. The containers continue to run.
func (h *Host) Hang(calls Calls) {
	h.mu.Lock()
	defer h.mu.Unlock()
	close(h.hangsChanged)
	h.hangs, h.hangsChanged = calls, make(chan struct{})
}

// answer waits while one of the calls hangs.
func (h *Host) answer(ctx context.Context, calls Calls) error {
	for {
		h.mu.Lock()
		hangs, changed := h.hangs&calls != 0, h.hangsChanged
		h.mu.Unlock()
		if !hangs {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// AwaitJournal waits while the disk of the agent's journal hangs, or until ctx ends.
func (h *Host) AwaitJournal(ctx context.Context) error { return h.answer(ctx, Journal) }

func (r *runtime) ProbeWrite(ctx context.Context) error { return r.host.answer(ctx, Reads|Writes) }

// hanging is a controller whose calls can hang.
type hanging struct{ *controller }

func (h hanging) call(ctx context.Context, calls Calls, call func(context.Context) error) error {
	if err := h.host.answer(ctx, Reads|Writes|calls); err != nil {
		return err
	}
	return call(ctx)
}

func (h hanging) Prepare(ctx context.Context) error { return h.call(ctx, 0, h.controller.Prepare) }

func (h hanging) PrepareHeld(ctx context.Context) error {
	return h.call(ctx, 0, h.controller.PrepareHeld)
}

func (h hanging) Start(ctx context.Context) error {
	if err := h.call(ctx, Shims|Starts, h.controller.Start); err != nil {
		return err
	}
	return h.host.answer(ctx, Started)
}

func (h hanging) Wait(ctx context.Context) (exec.Exit, error) {
	exit, err := h.controller.Wait(ctx)
	return exit, h.call(ctx, Shims|Exits, func(context.Context) error { return err })
}

func (h hanging) Shutdown(ctx context.Context) error {
	return h.call(ctx, Shims|Stops, h.controller.Shutdown)
}

func (h hanging) Remove(ctx context.Context) error { return h.call(ctx, Shims, h.controller.Remove) }

func (c *controller) HasProcesses() bool {
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	found := c.host.containers[c.spec.Task]
	return found != nil && found.running
}

func (c *controller) ForceStop(ctx context.Context) error {
	if !c.HasProcesses() {
		return nil
	}
	if err := c.host.answer(ctx, Kills); err != nil {
		return err
	}
	c.host.Exit(c.spec.Task, exec.Exit{Code: 137})
	return nil
}
