package images

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestImageInUseIsNotRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l imageLocks
		first, err := l.use(t.Context(), "a")
		if err != nil {
			t.Fatal(err)
		}
		second, err := l.use(t.Context(), "a")
		if err != nil {
			t.Fatal(err)
		}
		first()
		if _, ok := l.remove("a"); ok {
			t.Error("an image in use can be removed")
		}
		second()
		done, ok := l.remove("a")
		if !ok {
			t.Fatal("an image that is not in use cannot be removed")
		}
		if _, ok := l.remove("a"); ok {
			t.Error("an image can be removed twice at the same time")
		}
		ctx, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		if _, err := l.use(ctx, "a"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("use during the removal: %v, want the deadline", err)
		}
		time.AfterFunc(time.Second, done)
		third, err := l.use(t.Context(), "a")
		if err != nil {
			t.Fatal(err)
		}
		third()
		if len(l.users) != 0 || len(l.removing) != 0 {
			t.Errorf("%d users and %d removals left, want none", len(l.users), len(l.removing))
		}
	})
}
