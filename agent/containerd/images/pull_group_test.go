package images

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestPullGroupRunsEqualWorkOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g pullGroup
		var runs, results atomic.Int64
		for range 3 {
			go func() {
				err := g.do(t.Context(), "key", func(context.Context) error {
					runs.Add(1)
					time.Sleep(time.Second)
					return errors.New("done")
				})
				if err != nil && err.Error() == "done" {
					results.Add(1)
				}
			}()
		}
		time.Sleep(2 * time.Second)
		if runs.Load() != 1 || results.Load() != 3 {
			t.Errorf("%d runs with %d results, want 1 with 3", runs.Load(), results.Load())
		}
		g.close()
	})
}

func TestPullGroupCancelsAbandonedWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g pullGroup
		var cancelled atomic.Int64
		work := func(ctx context.Context) error {
			<-ctx.Done()
			cancelled.Add(1)
			time.Sleep(time.Second) // containerd's end is noticed with a delay
			return ctx.Err()
		}
		longCtx, stop := context.WithCancel(t.Context())
		go func() { _ = g.do(longCtx, "key", work) }()
		shortCtx, leave := context.WithTimeout(t.Context(), time.Second)
		defer leave()
		if err := g.do(shortCtx, "key", work); !errors.Is(err, context.DeadlineExceeded) || cancelled.Load() != 0 {
			t.Errorf("first caller to leave: %v, %d cancelled; want its deadline and running work", err, cancelled.Load())
		}
		stop()
		synctest.Wait()
		if cancelled.Load() != 1 {
			t.Error("work without a waiting caller was not cancelled")
		}
		if err := g.do(t.Context(), "key", func(context.Context) error { return nil }); err != nil {
			t.Errorf("new work after the cancelled one: %v", err)
		}
		g.close()
		if err := g.do(t.Context(), "key", work); !errors.Is(err, errClosed) {
			t.Errorf("after close: %v, want %v", err, errClosed)
		}
	})
}
