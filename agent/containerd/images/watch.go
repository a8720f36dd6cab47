package images

import (
	"context"
	"sync"
	"time"
)

// watched runs work, and calls check at an interval meanwhile. An error of check cancels work and replaces its error.
func watched(ctx context.Context, interval time.Duration, check func() error, work func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	var (
		watcher sync.WaitGroup
		fault   error
	)
	watcher.Go(func() {
		defer cancel()
		for tick := time.Tick(interval); fault == nil; {
			select {
			case <-tick:
				fault = check()
			case <-ctx.Done():
				return
			}
		}
	})
	err := work(ctx)
	cancel()
	watcher.Wait()
	if err != nil && fault != nil {
		return fault
	}
	return err
}
