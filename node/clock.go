package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// clockPause is the minimum time between two requests for a manager's clock.
const clockPause = 30 * time.Second

// skew is how far this host's clock is ahead of the cluster's, as manager by reports it.
// The zero value means a small or unknown difference.
type skew struct {
	ahead time.Duration
	by    id.ID
}

// requestClockCheck requests a clock comparison with m, whose certificate has expired by this
// host's clock. It never blocks.
func (mem *member) requestClockCheck(m *cav1.Manager) {
	select {
	case mem.clockChecks <- m:
	default:
	}
}

// checkClocks compares clocks with managers whose certificates seem to have expired, until
// ctx ends. Without a session the node has no other way to detect that its own clock is
// wrong.
func (mem *member) checkClocks(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case m := <-mem.clockChecks:
			mem.compareClock(ctx, m)
		}
		mem.pause(ctx, clockPause, nil)
	}
}

func (mem *member) compareClock(ctx context.Context, m *cav1.Manager) {
	address, peer, err := mem.peer(m)
	if err != nil {
		return
	}
	conn, err := rpc.Dial(address, rpc.ClientTLS(mem.node.holder, peer.IgnoreValidity()), rpc.WithDialer(mem.node.cfg.Environment.dial())...)
	if err != nil {
		return
	}
	defer conn.Close()
	ahead, err := client.ClockDifference(ctx, conn)
	if err != nil {
		mem.node.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "a manager's certificate has expired by the local clock, and comparing the clocks failed",
			slog.String("manager", peer.Node.Short()), slog.Any("err", err))
		return
	}
	mem.setClock(skew{ahead: ahead, by: peer.Node})
}

// onReportedClock records the clock difference that a manager reports.
func (mem *member) onReportedClock(desired *dispatchv1.DesiredNodeState) {
	by, err := id.FromBytes(desired.GetClockBy())
	if err != nil {
		by = id.ID{}
	}
	mem.setClock(skew{ahead: time.Duration(desired.GetClockAhead()), by: by})
}

// setClock records the clock difference, and logs when it appears or ends.
func (mem *member) setClock(now skew) {
	if now.ahead.Abs() <= rpc.ClockTolerance {
		now = skew{}
	}
	mem.mu.Lock()
	was := mem.clock
	mem.clock = now
	mem.mu.Unlock()
	switch {
	case now.ahead != 0 && (was.ahead-now.ahead).Abs() > rpc.ClockTolerance:
		mem.node.cfg.Log.Warn("this host's clock differs from the swarm's",
			"off", rpc.DescribeClock(now.ahead, now.by), "hint", rpc.ClockHint)
	case now.ahead == 0 && was.ahead != 0:
		mem.node.cfg.Log.Info("this host's clock agrees with the swarm's again")
	}
}
