package worker

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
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

func (s slowLists) List(ctx context.Context) ([]exec.Container, error) {
	s.lists.Add(1)
	if d := time.Duration(s.takes.Load()); d > 0 && !sleep(ctx, d) {
		return nil, ctx.Err()
	}
	return s.Runtime.List(ctx)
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
			{2 * time.Second, 6},         // sweepBackoff.Max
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

// TestATaskWithAHostPortWaitsForTheContainerOfADroppedTask: a node that was cut off learns of both tasks in one message.
func TestATaskWithAHostPortWaitsForTheContainerOfADroppedTask(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		former, next := id.New(), id.New()
		withPort := func(a *dispatchv1.Assignments) *dispatchv1.Assignments {
			a.Templates[0].Template.HostPorts = []*modelv1.PublishedPort{{Published: 80, Target: 80}}
			return a
		}
		f.apply(withPort(f.complete(5, f.put(former, 4, taskstate.Running))))
		waitForSweep()
		f.listed.takes.Store(int64(2 * time.Second))
		f.apply(withPort(f.complete(9, f.put(next, 8, taskstate.Running))))
		f.wantContainers("before the next list", former)
		time.Sleep(time.Minute)
		f.wantContainers("after the end of the former container", next)
	})
}
