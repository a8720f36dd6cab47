package worker

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
)

// slowLists is a runtime whose lists take some time.
type slowLists struct {
	exec.Runtime
	*listCounter
}

// A listCounter counts the lists of a runtime, and has the time that each one takes.
type listCounter struct {
	takes, lists atomic.Int64
}

func (r slowLists) List(ctx context.Context) ([]exec.Container, error) {
	r.lists.Add(1)
	if d := time.Duration(r.takes.Load()); d > 0 && !sleep(ctx, d) {
		return nil, ctx.Err()
	}
	return r.Runtime.List(ctx)
}

// TestSlowListsLeaveTimeForRemovals wakes the sweep without pause for a minute, as the removal of many containers does.
func TestSlowListsLeaveTimeForRemovals(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		for _, tt := range []struct {
			takes time.Duration
			want  int64
		}{
			{0, 300},                     // sweepPause
			{500 * time.Millisecond, 12}, // a tenth of the time
			{2 * time.Second, 6},         // maxSweepRetry
		} {
			f.listed.takes.Store(int64(tt.takes))
			before := f.listed.lists.Load()
			for range 600 {
				notify(f.sweep)
				time.Sleep(100 * time.Millisecond)
			}
			if got := f.listed.lists.Load() - before; got < tt.want-1 || got > tt.want+1 {
				t.Errorf("%d lists of %v each in a minute, want %d", got, tt.takes, tt.want)
			}
		}
	})
}
