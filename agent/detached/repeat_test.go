package detached

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestPausesGrowUntilTheProcessIsStable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		var pauses []time.Duration
		Repeat(ctx, func(context.Context) error {
			if len(pauses) == 10 {
				time.Sleep(stableAfter + 1) // of the virtual clock
			}
			return ErrEnded
		}, func(_ error, pause time.Duration) {
			if pauses = append(pauses, pause); len(pauses) == 12 {
				stop()
			}
		})
		const ms = time.Millisecond
		want := []time.Duration{0, 100 * ms, 200 * ms, 400 * ms, 800 * ms, 1600 * ms, 3200 * ms, 6400 * ms, 12800 * ms, backoff.Max, 0, 100 * ms}
		if !slices.Equal(pauses, want) {
			t.Errorf("pauses %v, want %v", pauses, want)
		}
	})
}
