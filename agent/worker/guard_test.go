package worker

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
)

// endGuard ends the guard of a task as the test wants. Without a wish the task has none.
func (f *fixture) endGuard(ctx context.Context, _ id.ID) (time.Time, error) {
	f.mu.Lock()
	leaseEnd, hangs, err := f.leaseEnd, f.guardHangs, f.guardError
	f.mu.Unlock()
	if hangs {
		<-ctx.Done()
		return time.Time{}, ctx.Err()
	}
	return leaseEnd, err
}

func (f *fixture) setGuard(leaseEnd time.Time, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.leaseEnd, f.guardError = leaseEnd, err
}

func TestTheEndOfATaskIsReportedAfterThatOfItsGuard(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a := id.New()
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running)))
		f.setGuard(time.Now().Add(time.Hour), errors.New("a process has not ended"))
		f.host.Exit(a, exec.Exit{Code: 1})
		time.Sleep(time.Minute)
		f.wantLast("while a process is left", a, taskstate.Running)
		f.setGuard(time.Now().Add(time.Hour), nil)
		time.Sleep(guardRetry)
		f.wantLast("after the end of the guard", a, taskstate.Failed)
	})
}

// TestAContainerThatEndedWithItsLeaseIsLost: the restart policy "on failure" or "none" must not keep its slot empty.
func TestAContainerThatEndedWithItsLeaseIsLost(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		own, ended := id.New(), id.New()
		f.apply(f.complete(5, f.put(own, 4, taskstate.Running), f.put(ended, 4, taskstate.Running)))
		f.setGuard(time.Now().Add(time.Hour), nil)
		f.host.Exit(own, exec.Exit{At: time.Now()})
		f.wantLast("a container that ended before its lease", own, taskstate.Complete)
		f.setGuard(time.Now().Add(-time.Second), nil)
		f.host.Exit(ended, exec.Exit{At: time.Now()})
		f.wantLast("a container that ended after its lease", ended, taskstate.Orphaned)
	})
}

// TestTheEndOfAGuardIsTriedAgain: storage that does not answer can delay it, and the log must say so.
func TestTheEndOfAGuardIsTriedAgain(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a := id.New()
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running)))
		hang := func(hangs bool) {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.guardHangs = hangs
		}
		hang(true)
		f.host.Exit(a, exec.Exit{Code: 1})
		time.Sleep(time.Minute)
		f.wantLast("while a process is left", a, taskstate.Running)
		hang(false)
		time.Sleep(guardTimeout + guardRetry)
		f.wantLast("after the end of the guard", a, taskstate.Failed)
	})
}
