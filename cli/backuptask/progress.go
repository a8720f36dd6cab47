package backuptask

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-project/skep/cli/formatter"
)

// progressInterval is the time between two lines of progress. A shorter task prints none.
const progressInterval = 10 * time.Second

// progress has the current step of a task.
type progress struct {
	out  io.Writer
	step atomic.Pointer[string]
}

func (p *progress) set(step string) { p.step.Store(&step) }

func (p *progress) setBytes(step string, done, total int64) {
	p.set(fmt.Sprintf("%s: %s of %s", step, formatter.Bytes(done), formatter.Bytes(max(done, total))))
}

// print is a check for watch that never fails.
func (p *progress) print() error {
	if step := p.step.Load(); step != nil {
		fmt.Fprintln(p.out, *step)
	}
	return nil
}

func (p *progress) warn(err error) { fmt.Fprintln(p.out, "warning:", err) }

// watch runs work, and calls check at an interval meanwhile. An error of check cancels the context of work, as its cause.
func watch(ctx context.Context, interval time.Duration, check func() error, work func(context.Context) error) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watcher.Go(func() {
		for tick := time.Tick(interval); ctx.Err() == nil; {
			select {
			case <-ctx.Done():
			case <-tick:
				if err := check(); err != nil {
					cancel(err)
				}
			}
		}
	})
	return work(ctx)
}
