package progress_test

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A fakeSource is a source that returns its messages in order, each after a pause.
type fakeSource struct {
	ctx   context.Context
	steps []step
}

var removed = &controlv1.WatchServiceStatusResponse{Id: []byte("1")}

type step struct {
	after time.Duration
	m     *controlv1.WatchServiceStatusResponse
	err   error
}

func (s *fakeSource) Recv() (*controlv1.WatchServiceStatusResponse, error) {
	if len(s.steps) == 0 {
		<-s.ctx.Done()
		return nil, s.ctx.Err()
	}
	st := s.steps[0]
	s.steps = s.steps[1:]
	select {
	case <-time.After(st.after):
		return st.m, st.err
	case <-s.ctx.Done():
		return nil, s.ctx.Err()
	}
}

// waitFor waits for the service "1", and returns its fault.
func waitFor(ctx context.Context, w *progress.Waiter, goal convergence.Goal) error {
	w.Add(progress.Member{ID: "1", Name: "ping", Goal: goal})
	outcomes, err := w.Wait(ctx)
	if err != nil {
		return err
	}
	return outcomes[0].Fault
}

// wait runs a Waiter over steps and returns its output and duration.
func wait(t *testing.T, limit time.Duration, goal convergence.Goal, steps ...step) (printed string, took time.Duration, err error) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		ctx, stop := context.WithTimeout(t.Context(), limit)
		defer stop()
		src := &fakeSource{steps: steps}
		begin := time.Now()
		w := progress.Waiter{Screen: &progress.Screen{W: &b}, BySlot: true,
			Open: func(ctx context.Context, _ [][]byte, _ error) (progress.Source, error) {
				src.ctx = ctx
				return src, nil
			}}
		err = waitFor(ctx, &w, goal)
		printed, took = b.String(), time.Since(begin)
	})
	return printed, took, err
}

func TestWaitMonitorsNewTasks(t *testing.T) {
	none := modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED
	up := completeMessage(service(1, 1, 1, none), task(1, 1, taskstate.Running, taskstate.Running, ""))
	printed, took, err := wait(t, time.Hour, convergence.Goal{}, step{m: completeMessage(service(1, 1, 1, none))}, step{after: time.Second, m: up})
	want := "overall progress: 0 out of 1 tasks\n1/1: new\noverall progress: 1 out of 1 tasks\n1/1: running\n" +
		"verify: Waiting 5 seconds to verify that tasks are stable...\nverify: Service converged\n"
	if err != nil || took != time.Second+monitor || printed != want {
		t.Errorf("waited %v, %v, printed:\n%s\nwant:\n%s", took, err, printed, want)
	}
}

func TestFailureRestartsMonitoring(t *testing.T) {
	none := modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED
	up := completeMessage(service(1, 1, 1, none), task(1, 1, taskstate.Running, taskstate.Running, ""))
	down := completeMessage(service(1, 1, 1, none), task(1, 1, taskstate.Running, taskstate.Failed, "exit 1"))
	printed, took, err := wait(t, time.Hour, convergence.Goal{}, step{m: up}, step{after: 2 * time.Second, m: down}, step{after: time.Second, m: up})
	if err != nil || took != 3*time.Second+monitor || !strings.Contains(printed, "verify: Detected task failure\n") {
		t.Errorf("waited %v, %v, printed:\n%s", took, err, printed)
	}
}

func TestCompletedUpdateIsNotMonitoredAgain(t *testing.T) {
	over := completeMessage(service(1, 2, 2, modelv1.UpdateState_UPDATE_STATE_COMPLETED), task(1, 2, taskstate.Running, taskstate.Running, ""))
	_, took, err := wait(t, time.Hour, convergence.Goal{Update: true}, step{m: over})
	if err != nil || took != 0 {
		t.Errorf("waited %v, %v; want no wait", took, err)
	}
}

// TestACompletedUpdateWithFailuresIsMonitored has a task that fails again and again, and runs at the moment. The update
// continues after failures.
func TestACompletedUpdateWithFailuresIsMonitored(t *testing.T) {
	completed := service(1, 2, 2, modelv1.UpdateState_UPDATE_STATE_COMPLETED)
	failed := task(1, 2, taskstate.Shutdown, taskstate.Failed, "exit 1")
	runs := completeMessage(completed, failed, task(1, 2, taskstate.Running, taskstate.Running, ""))
	again := completeMessage(completed, failed, task(1, 2, taskstate.Running, taskstate.Failed, "exit 1"))
	printed, took, err := wait(t, time.Minute, convergence.Goal{Update: true, Version: 7}, step{m: runs}, step{after: time.Second, m: again})
	if !errors.Is(err, context.DeadlineExceeded) || took != time.Minute || strings.Contains(printed, "converged") {
		t.Errorf("waited %v, %v, printed:\n%s\nwant a timeout", took, err, printed)
	}
}

func TestWaitTimesOut(t *testing.T) {
	never := completeMessage(service(1, 1, 1, modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED))
	_, took, err := wait(t, time.Minute, convergence.Goal{}, step{m: never})
	if !errors.Is(err, context.DeadlineExceeded) || took != time.Minute {
		t.Errorf("waited %v, %v; want a minute and a timeout", took, err)
	}
}

func TestWaitFailsForRemovedService(t *testing.T) {
	_, _, err := wait(t, time.Minute, convergence.Goal{}, step{m: removed})
	if !errors.Is(err, convergence.ErrRemoved) {
		t.Errorf("error %v, want %v", err, convergence.ErrRemoved)
	}
}

// waitWithOutage runs a Waiter over a watch with interruptions. Each part is the messages of one
// watch, or the error of a watch that cannot be opened.
func waitWithOutage(t *testing.T, parts ...any) (printed string, took time.Duration, err error) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		begin := time.Now()
		w := progress.Waiter{Screen: &progress.Screen{W: &b}, BySlot: true, Open: func(ctx context.Context, _ [][]byte, broke error) (progress.Source, error) {
			if errors.Is(broke, errdefs.ErrNotFound) || len(parts) == 0 {
				return nil, broke
			}
			part := parts[0]
			parts = parts[1:]
			if err, ok := part.(error); ok {
				return nil, err
			}
			return &fakeSource{ctx: ctx, steps: part.([]step)}, nil
		}}
		err = waitFor(ctx, &w, convergence.Goal{})
		printed, took = b.String(), time.Since(begin)
	})
	return printed, took, err
}

func TestWaitSurvivesManagerFailure(t *testing.T) {
	none := modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED
	up := completeMessage(service(1, 1, 1, none), task(1, 1, taskstate.Running, taskstate.Running, ""))
	next := attempt(taskstate.Running, "exit 1", "exit 1")
	gone := errors.New("the manager went away")
	for _, tt := range []struct {
		name  string
		parts []any
		took  time.Duration
		err   error
		want  string
	}{
		{name: "reopened at once", took: monitor,
			parts: []any{[]step{{m: up}, {after: 2 * time.Second, err: gone}}, []step{{m: up}}}},
		{name: "the outage counts as stable time if the same task still runs", took: 20 * time.Second, want: "verify: Waiting for a manager to answer...\n",
			parts: []any{[]step{{m: up}, {after: 2 * time.Second, err: gone}}, []step{{after: 18 * time.Second, m: up}}}},
		{name: "a replaced task restarts the monitoring time", took: 20*time.Second + monitor,
			parts: []any{[]step{{m: up}, {after: 2 * time.Second, err: gone}}, []step{{after: 18 * time.Second, m: next}}}},
		{name: "a watch that fails to open is retried", took: monitor,
			parts: []any{gone, errors.New("still not there"), []step{{m: up}}}},
		{name: "the service was removed during the outage", took: 2 * time.Second, err: convergence.ErrRemoved,
			parts: []any{[]step{{m: up}, {after: 2 * time.Second, err: gone}}, []step{{m: removed}}}},
		{name: "the watch is refused", err: errdefs.ErrNotFound, parts: []any{[]step{{err: errdefs.ErrNotFound}}}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			printed, took, err := waitWithOutage(t, tt.parts...)
			if !errors.Is(err, tt.err) || took != tt.took || !strings.Contains(printed, tt.want) {
				t.Errorf("waited %v, %v; want %v, %v; printed:\n%s", took, err, tt.took, tt.err, printed)
			}
		})
	}
}

func TestBrokenWatchIsReopened(t *testing.T) {
	up := completeMessage(service(1, 1, 1, modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED), task(1, 1, taskstate.Running, taskstate.Running, ""))
	_, _, err := wait(t, time.Minute, convergence.Goal{}, step{err: errors.New("the manager went away")}, step{m: up})
	if err != nil {
		t.Errorf("error %v, want nil", err)
	}
}
