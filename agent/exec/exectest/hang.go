package exectest

import (
	"context"

	"github.com/skep-project/skep/agent/exec"
)

// Calls is a set of calls to a runtime.
type Calls uint8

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

func (r *runtime) ProbeWrite(ctx context.Context) error { return r.host.answer(ctx, Reads|Writes) }

// hanging is a controller whose calls can hang.
type hanging struct{ *controller }

func (c hanging) call(ctx context.Context, calls Calls, call func(context.Context) error) error {
	if err := c.host.answer(ctx, Reads|Writes|calls); err != nil {
		return err
	}
	return call(ctx)
}

func (c hanging) Prepare(ctx context.Context) error { return c.call(ctx, 0, c.controller.Prepare) }

func (c hanging) PrepareHeld(ctx context.Context) error {
	return c.call(ctx, 0, c.controller.PrepareHeld)
}

func (c hanging) Start(ctx context.Context) error {
	if err := c.call(ctx, Shims|Starts, c.controller.Start); err != nil {
		return err
	}
	return c.host.answer(ctx, Started)
}

func (c hanging) Wait(ctx context.Context) (exec.Exit, error) {
	exit, err := c.controller.Wait(ctx)
	return exit, c.call(ctx, Shims|Exits, func(context.Context) error { return err })
}

func (c hanging) Shutdown(ctx context.Context) error {
	return c.call(ctx, Shims|Stops, c.controller.Shutdown)
}

func (c hanging) Remove(ctx context.Context) error { return c.call(ctx, Shims, c.controller.Remove) }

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
