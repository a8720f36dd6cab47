package node

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	sddaemon "github.com/coreos/go-systemd/v22/daemon"
)

const (
	// hostStopTime limits how long the containers may take to stop when the host shuts
	// down. The system's own shutdown stops those with a longer grace period.
	hostStopTime = 10 * time.Minute
	// handOverTime limits the leadership transfer before that.
	handOverTime = 3 * time.Second
	// extendPeriod is the interval at which the daemon asks systemd for more time, and
	// extendBy is the time it asks for.
	extendPeriod = 10 * time.Second
	extendBy     = 30 * time.Second
)

// awaitStop returns when the node has to stop: when asked ends or, if the host shuts
// down, when the node's containers have ended. It also returns when ctx ends, because the
// node failed.
func (n *Node) awaitStop(ctx, asked context.Context) {
	select {
	case <-ctx.Done():
		return
	case <-asked.Done():
	case <-n.cfg.HostDown:
	}
	select {
	case <-n.cfg.HostDown: // also if both have happened
		n.stopWithHost(ctx)
	default:
	}
}

// stopWithHost stops the node's containers because the host shuts down. It informs the
// managers first, so that they place no task here, and hands over the floating addresses. A manager transfers leadership and
// continues to serve until all containers have ended.
func (n *Node) stopWithHost(ctx context.Context) {
	_, mem, _ := n.get()
	if mem == nil {
		return // no identity is in use, so the node has no agent
	}
	ctx, end := context.WithTimeout(ctx, hostStopTime)
	defer end()
	var extending sync.WaitGroup
	defer extending.Wait()
	extendCtx, stopExtending := context.WithCancel(ctx)
	defer stopExtending()
	extending.Go(func() { extendStopTime(extendCtx) })

	began := time.Now()
	mem.agent.AnnounceHostStop()
	mem.network.Floating().HandOver(ctx)
	if m := mem.snapshot().manager; m != nil {
		handOver, done := context.WithTimeout(ctx, handOverTime)
		if err := m.HandOver(handOver); err != nil {
			n.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "transferring leadership failed, stopping anyway", slog.Any("err", err))
		}
		done()
	}
	if err := mem.agent.StopTasks(ctx); err != nil {
		n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "not all containers were stopped before the host shuts down", slog.Any("err", err))
		return
	}
	n.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "all containers were stopped before the host shuts down", slog.Duration("took", time.Since(began)))
}

// extendStopTime makes systemd wait for the daemon beyond the unit's TimeoutStopSec, until
// ctx ends. Without systemd it does nothing.
func extendStopTime(ctx context.Context) {
	tick := time.NewTicker(extendPeriod)
	defer tick.Stop()
	for {
		_, _ = sddaemon.SdNotify(false, fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", extendBy.Microseconds()))
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}
