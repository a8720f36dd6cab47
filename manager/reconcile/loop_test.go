package reconcile

import (
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestRunReportsMissingConfig(t *testing.T) {
	t.Parallel()
	if err := (&Loop{}).Run(t.Context()); err == nil || !strings.Contains(err.Error(), "DB, Store and Log are required") {
		t.Errorf("Run = %v, want an error that names the missing fields", err)
	}
}

func TestRunStopsAtUnreadableEntry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		tc.node(0, nil)
		tc.create(1, 1, nil)
		tc.before = func() error { return &store.Unreadable{Index: 9, What: "has an operation of a later version"} }
		err := New(Config{DB: tc.db, Store: tc.store, Log: slog.New(slog.DiscardHandler)}).Run(t.Context())
		if !errors.As(err, new(*store.Unreadable)) {
			t.Errorf("Run = %v, want Unreadable", err)
		}
	})
}

func TestRejectedProposalsBackOff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		tc.node(0, nil)
		var tries atomic.Int32
		tc.before = func() error {
			if time.Sleep(time.Millisecond); tries.Load() < 20 {
				tries.Add(1)
				return errRefused
			}
			return nil
		}
		tc.create(1, 3, nil)
		stop := tc.start()
		time.Sleep(5 * time.Second)
		synctest.Wait()
		if n := tries.Load(); n >= 20 || n < 8 {
			t.Errorf("%d proposals in 5 s, want 8 to 19", n)
		}
		time.Sleep(time.Minute)
		newFakeAgents(tc, 1, nil).settle(synctest.Wait)
		tc.wantTasks(3, "running at the end", tc.tasks(1, running))
		stop()
	})
}

func TestConflictsAreRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		tc.node(0, nil)
		tc.create(1, 3, nil)
		conflicts := 0
		tc.before = func() error { // the operator changes the service before each commit
			if conflicts < 30 {
				conflicts++
				tc.edit(1, nil, func(s *modelv1.Service) { s.Spec.Labels = map[string]string{"edit": strings.Repeat("x", conflicts)} })
			}
			return nil
		}
		stop := tc.start()
		time.Sleep(time.Hour)
		newFakeAgents(tc, 1, nil).settle(synctest.Wait)
		tc.wantTasks(3, "running at the end", tc.tasks(1, running))
		if conflicts != 30 {
			t.Errorf("%d conflicts, want 30", conflicts)
		}
		stop()
	})
}

func TestHeartbeatsAndReportsCauseNoConflicts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		tc.node(0, nil)
		tc.node(1, nil)
		tc.create(1, 3, nil)
		stop := tc.start()
		f := newFakeAgents(tc, 2, nil)
		f.settle(synctest.Wait)
		before := tc.entries
		tc.before = func() error { // heartbeats and reports arrive continuously
			tc.setNodeState(0, modelv1.NodeState_NODE_STATE_READY)
			f.step()
			return nil
		}
		tc.scale(1, 6)
		synctest.Wait()
		tc.wantTasks(6, "created", tc.tasks(1, wanted))
		if n := tc.entries - before; n != 1 {
			t.Errorf("scaling took %d entries, want 1", n)
		}
		stop()
	})
}

func TestNextPause(t *testing.T) {
	t.Parallel()
	const planning = 20 * time.Millisecond
	for _, tt := range []struct {
		name string
		last time.Duration
		end  roundResult
		want time.Duration
	}{
		{"changes applied", 0, advanced, planning},
		{"idle", 0, idle, 3 * planning},
		{"rejected", 0, refused, backoff.First},
		{"rejected again", backoff.First, refused, 2 * backoff.First},
		{"rejected many times", backoff.Max, refused, backoff.Max},
	} {
		if got := nextPause(tt.last, planning, tt.end); got != tt.want {
			t.Errorf("%s: pause %v, want %v", tt.name, got, tt.want)
		}
	}
	if got := nextPause(0, time.Minute, idle); got != backoff.Max {
		t.Errorf("pause after planning for a minute is %v, want %v", got, backoff.Max)
	}
}

func TestTheLoopWaitsAfterItsOwnChangesOnlyWhileNothingElseIsToPlan(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		then func(*testCluster, *watcher)
		want time.Duration
	}{
		{"nothing happens", func(*testCluster, *watcher) {}, maxReportWait},
		{"a change arrives", func(tc *testCluster, _ *watcher) { time.AfterFunc(time.Millisecond, func() { tc.scale(1, 2) }) }, time.Millisecond},
		{"a change has arrived in the round", func(tc *testCluster, w *watcher) { tc.scale(1, 2); <-w.watch.C() }, 0},
		{"a service is left", func(tc *testCluster, w *watcher) { w.reset(tc.store.Snapshot()) }, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			tc := newTestCluster(t)
			tc.create(1, 1, nil)
			w := newWatcher(tc.store)
			defer w.close()
			w.takeDirty()
			own, began := tc.store.Snapshot().Index(), time.Now()
			tt.then(tc, w)
			w.awaitChangeAfter(t.Context(), own, maxReportWait)
			if got := time.Since(began); got != tt.want {
				t.Errorf("%s: waited %v, want %v", tt.name, got, tt.want)
			}
		})
	}
}
