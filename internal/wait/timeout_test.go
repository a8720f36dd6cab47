package wait

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestATimeoutStartsOnceMoreAfterAPauseOfTheProcess(t *testing.T) {
	const timeout = 2 * time.Second
	for pause, want := range map[time.Duration]time.Duration{0: timeout, 100 * time.Millisecond: timeout, 10 * time.Second: 2 * timeout} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			ctx, stop := withAwakeTimeout(t.Context(), timeout, func(at time.Time) time.Duration { return time.Since(at) + pause })
			defer stop()
			<-ctx.Done()
			if got := time.Since(began); got != want || !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
				t.Errorf("with a pause of %v, the context ended after %v with %v; want %v and an exceeded deadline", pause, got, context.Cause(ctx), want)
			}
		})
	}
}
