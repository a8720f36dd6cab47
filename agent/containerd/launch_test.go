package containerd

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
)

func TestContainersAreCreatedInLimitedNumbers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSlots()
		const more = 5
		begun, end := make(chan struct{}, cap(s)+more), make(chan struct{})
		for range cap(s) + more {
			go func() {
				if err := s.do(t.Context(), func() error { begun <- struct{}{}; <-end; return nil }); err != nil {
					t.Error(err)
				}
			}()
		}
		synctest.Wait()
		if len(begun) != cap(s) {
			t.Errorf("%d containers are being created at once; want %d", len(begun), cap(s))
		}

		ctx, stop := context.WithCancel(t.Context())
		stop()
		never := func() error { t.Error("a container was created after the end of its context"); return nil }
		if err := s.do(ctx, never); !errors.Is(err, context.Canceled) {
			t.Errorf("with an ended context: %v; want %v", err, context.Canceled)
		}

		close(end)
		synctest.Wait()
		if len(begun) != cap(s)+more {
			t.Errorf("%d containers were created; want all %d", len(begun), cap(s)+more)
		}
	})
}
