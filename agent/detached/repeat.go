package detached

import (
	"context"
	"time"

	"github.com/skep-project/skep/internal/wait"
)

// backoff has the pauses before a process that keeps ending is started again. The first restart is immediate, because
// containers can depend on the process, for example on the DNS server.
var backoff = wait.Backoff{First: 100 * time.Millisecond, Max: 15 * time.Second}

// stableAfter is how long a process must run until its next restart counts as the first one.
const stableAfter = 30 * time.Second

// Repeat calls supervise until ctx ends. It passes each error to report, with the pause
// before the next call.
func Repeat(ctx context.Context, supervise func(context.Context) error, report func(err error, pause time.Duration)) {
	for pause := time.Duration(0); ; pause = backoff.Next(pause) {
		begin := time.Now()
		err := supervise(ctx)
		if ctx.Err() != nil {
			return
		}
		if time.Since(begin) > stableAfter {
			pause = 0
		}
		report(err, pause)
		if !wait.Sleep(ctx, pause) {
			return
		}
	}
}
