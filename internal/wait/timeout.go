package wait

import (
	"context"
	"time"
)

// lateness is the delay of a timer from which its process counts as having been paused.
const lateness = 250 * time.Millisecond

// WithAwakeTimeout is context.WithTimeout for a wait that needs this process to run. If the process is paused across the
// deadline, as in a snapshot of its virtual machine, the wait starts once more. The context has no deadline, and its
// cause is context.DeadlineExceeded.
func WithAwakeTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return withAwakeTimeout(ctx, d, time.Since)
}

func withAwakeTimeout(ctx context.Context, d time.Duration, since func(time.Time) time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	began := time.Now()
	timer := time.AfterFunc(d, func() {
		if since(began) > d+lateness {
			Sleep(ctx, d)
		}
		cancel(context.DeadlineExceeded)
	})
	return ctx, func() {
		timer.Stop()
		cancel(nil)
	}
}
