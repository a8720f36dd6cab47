package containerd

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/internal/id"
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

func TestServicesGetFreeSlotsInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fairSlots{slots: make(slots, 2)}
		services := map[string]id.ID{"large": {1}, "small": {2}}
		var begun []string // one goroutine appends at a time
		end := make(chan struct{})
		start := func(ctx context.Context, name string) {
			go func() {
				err := s.do(ctx, services[name], func() error { begun = append(begun, name); <-end; return nil })
				if !errors.Is(err, ctx.Err()) {
					t.Errorf("a task of %s: %v; want %v", name, err, ctx.Err())
				}
			}()
			synctest.Wait()
		}
		for range 6 {
			start(t.Context(), "large")
		}
		removed, remove := context.WithCancel(t.Context())
		start(removed, "small")
		start(t.Context(), "small")
		remove()
		for range 7 {
			synctest.Wait()
			end <- struct{}{}
		}
		synctest.Wait()
		if want := []string{"large", "large", "large", "small", "large", "large", "large"}; !slices.Equal(begun, want) {
			t.Errorf("order of the starts: %q; want %q", begun, want)
		}
	})
}
