package dispatch

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"
)

const (
	// clockPeriod is the interval at which managers send their clocks to the leader, and
	// at which the leader compares its own with them.
	clockPeriod = 5 * time.Second
	// clockTolerance is the largest accepted difference.
	clockTolerance = 5 * time.Second
)

// watchClock transfers leadership if this leader's clock differs too much from those of the
// other managers. Log time follows the leader's clock and never runs back.
func (agg *aggregator) watchClock(ctx context.Context) error {
	t := time.NewTicker(clockPeriod)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-t.C:
		}
		off := agg.clockOffset()
		if off == 0 {
			continue
		}
		agg.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "the leader's clock differs from the other managers' clocks, transferring leadership",
			slog.Duration("behind", off))
		if err := agg.cfg.Raft.TransferLeadership(ctx, fmt.Sprintf("its clock differs from the other managers' clocks by %v", off.Round(time.Millisecond))); err != nil && ctx.Err() == nil {
			agg.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "leadership transfer failed, will retry", slog.Any("err", err))
		}
	}
}

// clockOffset returns how far this manager's clock is behind those of its peers, or 0 within
// the tolerance.
func (agg *aggregator) clockOffset() time.Duration {
	agg.mu.Lock()
	defer agg.mu.Unlock()
	offsets := make([]time.Duration, 0, len(agg.relayConns))
	for c := range agg.relayConns {
		if c.manager != agg.cfg.Self {
			offsets = append(offsets, c.offset)
		}
	}
	return medianOffset(offsets)
}

// medianOffset returns the median of the peers' clock offsets, or 0 within the tolerance. It needs
// at least two peers, because two clocks do not show which one is wrong.
func medianOffset(offsets []time.Duration) time.Duration {
	if len(offsets) < 2 {
		return 0
	}
	slices.Sort(offsets)
	// With an even number of peers, use the smaller of the two middle offsets.
	low, high := offsets[(len(offsets)-1)/2], offsets[len(offsets)/2]
	median := low
	if low.Abs() > high.Abs() {
		median = high
	}
	if median.Abs() <= clockTolerance {
		return 0
	}
	return median
}
