package progress_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A groupResult is what a Group printed and returned, and how long it waited.
type groupResult struct {
	printed, waiting string
	took             time.Duration
	failures         []progress.Outcome
	err              error
}

// waitForGroup waits a minute for the services web and db. state returns their states at a time after
// the start.
func waitForGroup(t *testing.T, state func(at time.Duration) map[string]*controlv1.WatchServiceStatusResponse) groupResult {
	t.Helper()
	return waitForMembers(t, true, state)
}

// waitForMembers is waitForGroup for services that the caller may have changed.
func waitForMembers(t *testing.T, unchanged bool, state func(at time.Duration) map[string]*controlv1.WatchServiceStatusResponse) (r groupResult) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		begin := time.Now()
		w := progress.Waiter{
			Screen: &progress.Screen{W: &b}, OnProgress: func(text string) { r.waiting = text },
			Open: func(ctx context.Context, _ [][]byte, _ error) (progress.Source, error) {
				src := &fakeSource{ctx: ctx}
				for at, pause := time.Duration(0), time.Duration(0); at <= time.Minute-3*time.Second; at, pause = at+time.Second, pause+time.Second {
					states := state(at)
					for _, service := range []string{"1", "2"} {
						if states != nil {
							m := proto.CloneOf(cmp.Or(states[service], removed))
							m.Id = []byte(service)
							src.steps, pause = append(src.steps, step{after: pause, m: m}), 0
						}
					}
				}
				return src, nil
			},
		}
		w.Add(progress.Member{ID: "1", Name: "web", Unchanged: unchanged}, progress.Member{ID: "2", Name: "db", Unchanged: unchanged})
		r.failures, r.err = w.Wait(ctx)
		r.failures = slices.DeleteFunc(r.failures, func(o progress.Outcome) bool { return o.Fault == nil })
		r.printed, r.took = b.String(), time.Since(begin)
	})
	return r
}

func TestGroupWaitsForEveryService(t *testing.T) {
	none, run := modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED, taskstate.Running
	up, starting := completeMessage(service(1, 1, 1, none), task(1, 1, run, run, "")), completeMessage(service(1, 1, 1, none), task(1, 1, run, taskstate.Preparing, ""))
	r := waitForGroup(t, func(at time.Duration) map[string]*controlv1.WatchServiceStatusResponse {
		switch {
		case at == time.Second:
			return nil // no manager answers
		case at < 3*time.Second:
			return map[string]*controlv1.WatchServiceStatusResponse{"1": up, "2": starting}
		}
		return map[string]*controlv1.WatchServiceStatusResponse{"1": up, "2": up}
	})
	want := "overall progress: 0 out of 2 services\nweb: 1 of 1 tasks run; waiting to verify that they are stable\ndb:  0 of 1 tasks run\n" +
		"db:  1 of 1 tasks run; waiting to verify that they are stable\n" +
		"overall progress: 1 out of 2 services\nweb: converged\noverall progress: 2 out of 2 services\ndb:  converged\n"
	if r.err != nil || len(r.failures) > 0 || r.took != 3*time.Second+monitor || r.printed != want {
		t.Errorf("waited %v, %v, %v, printed:\n%s\nwant:\n%s", r.took, r.failures, r.err, r.printed, want)
	}
}

func TestGroupReturnsTheReasonOfEachFailure(t *testing.T) {
	paused := completeMessage(service(1, 1, 2, modelv1.UpdateState_UPDATE_STATE_PAUSED), task(1, 2, taskstate.Running, taskstate.Failed, "exit 1"))
	r := waitForGroup(t, func(time.Duration) map[string]*controlv1.WatchServiceStatusResponse {
		return map[string]*controlv1.WatchServiceStatusResponse{"1": paused}
	})
	if r.err != nil || r.took != 0 || len(r.failures) != 2 || r.failures[0].Name != "web" || !errors.Is(r.failures[1].Fault, convergence.ErrRemoved) {
		t.Errorf("waited %v, got %v, %v; want the failures of web and db at once", r.took, r.failures, r.err)
	}
}

func TestGroupNamesWhatIsMissingAtItsTimeout(t *testing.T) {
	none, run := modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED, taskstate.Running
	up, stuck := completeMessage(service(1, 1, 1, none), task(1, 1, run, run, "")), completeMessage(service(1, 1, 1, none), task(1, 1, run, taskstate.Pending, "no suitable node"))
	r := waitForGroup(t, func(time.Duration) map[string]*controlv1.WatchServiceStatusResponse {
		return map[string]*controlv1.WatchServiceStatusResponse{"1": up, "2": stuck}
	})
	if !errors.Is(r.err, context.DeadlineExceeded) || r.waiting != "db: 0 of 1 tasks run; 1/1: no suitable node" || strings.Contains(r.printed, "2 out of 2") {
		t.Errorf("error %v while waiting for %q, printed:\n%s", r.err, r.waiting, r.printed)
	}
}

func TestTheReasonOfAFailureIsShownUntilTheNextTaskRuns(t *testing.T) {
	run, end := taskstate.Running, taskstate.Shutdown
	const reason = "mount at \"/srv\": source on this node: stat /srv/blog: no such file or directory"
	up := completeMessage(service(1, 1, 1, 0), task(1, 1, end, taskstate.Rejected, "before"), task(1, 1, run, run, ""))
	waiting := completeMessage(service(2, 1, 1, 0), task(1, 1, end, taskstate.Rejected, "earlier"), task(1, 1, run, run, ""), task(2, 1, end, taskstate.Rejected, reason))
	r := waitForGroup(t, func(time.Duration) map[string]*controlv1.WatchServiceStatusResponse {
		return map[string]*controlv1.WatchServiceStatusResponse{"1": up, "2": waiting}
	})
	if want := "db: 1 of 2 tasks run; last failure: " + reason; r.waiting != want || strings.Contains(r.printed, "before") {
		t.Errorf("waiting for %q, want %q; printed:\n%s", r.waiting, want, r.printed)
	}
}

func TestPlainOutputOfAGroupNamesEachReasonOnce(t *testing.T) {
	up := attempt(taskstate.Running)
	pulling := func(received uint64) *controlv1.WatchServiceStatusResponse {
		m := attempt(taskstate.Preparing)
		m.Tasks[0].Pull = &modelv1.PullProgress{Received: received, Total: 100e6}
		return m
	}
	r := waitForGroup(t, func(at time.Duration) map[string]*controlv1.WatchServiceStatusResponse {
		second := uint64(at / time.Second)
		web := pulling(second * 10e6)
		if second >= 10 {
			failed := slices.Repeat([]string{"exit 1"}, int(second/4))
			web = attempt([]modelv1.TaskState{0, taskstate.Preparing, taskstate.Starting, taskstate.Running}[second%4], failed...)
		}
		return map[string]*controlv1.WatchServiceStatusResponse{"1": web, "2": up}
	})
	want := "overall progress: 0 out of 2 services\nweb: 0 of 1 tasks run\ndb:  1 of 1 tasks run; waiting to verify that they are stable\n" +
		"overall progress: 1 out of 2 services\ndb:  converged\nweb: 0 of 1 tasks run; last failure: exit 1\n" +
		"web: 1 of 1 tasks run; waiting to verify that they are stable\nweb: 0 of 1 tasks run; last failure: exit 1\n"
	if want := "web: 0 of 1 tasks run; last failure: exit 1"; r.waiting != want {
		t.Errorf("waiting for %q, want %q", r.waiting, want)
	}
	if !errors.Is(r.err, context.DeadlineExceeded) || r.printed != want {
		t.Errorf("error %v, printed:\n%s\nwant:\n%s", r.err, r.printed, want)
	}
}

func TestTheTimeThatTasksHaveRunCountsAsMonitored(t *testing.T) {
	const begin = int64(time.Hour)
	since := func(state modelv1.TaskState, age time.Duration) *controlv1.TaskView {
		v := task(1, 1, taskstate.Running, state, "")
		if v.Task.Status.At = begin - int64(age); state != taskstate.Running {
			v.Task.Desired, v.Task.CreatedIndex = taskstate.Shutdown, 1
		}
		return v
	}
	for name, c := range map[string]struct {
		state *controlv1.WatchServiceStatusResponse
		want  time.Duration
	}{
		"an old task":  {completeMessage(service(1, 1, 1, 0), since(taskstate.Running, time.Minute), since(taskstate.Failed, 2*time.Minute)), 0},
		"no replicas":  {completeMessage(service(0, 1, 1, 0)), 0},
		"a young task": {completeMessage(service(1, 1, 1, 0), since(taskstate.Running, 2*time.Second)), monitor - 2*time.Second},
	} {
		r := waitForGroup(t, func(at time.Duration) map[string]*controlv1.WatchServiceStatusResponse {
			c.state.Now = begin + int64(at)
			return map[string]*controlv1.WatchServiceStatusResponse{"1": c.state, "2": c.state}
		})
		if r.err != nil || len(r.failures) > 0 || r.took != c.want {
			t.Errorf("%s: waited %v, got %v, %v; want success after %v", name, r.took, r.failures, r.err, c.want)
		}
	}
}

func TestAManagerWhoseClockIsAheadHidesNoCrash(t *testing.T) {
	const begin = int64(time.Hour)
	earlier := task(1, 1, taskstate.Shutdown, taskstate.Failed, "exit 1")
	earlier.Task.Status.At, earlier.Task.CreatedIndex = begin-int64(5*time.Second), 1
	for name, c := range map[string]struct {
		unchanged bool
		ahead     time.Duration
		tasks     []*controlv1.TaskView
	}{
		"a new service":                 {false, time.Minute, nil},
		"a service that crashed before": {true, 4 * time.Second, []*controlv1.TaskView{earlier}},
	} {
		r := waitForMembers(t, c.unchanged, func(at time.Duration) map[string]*controlv1.WatchServiceStatusResponse {
			v := task(1, 1, taskstate.Running, taskstate.Running, "")
			if v.Task.Status.At = begin; at >= 2*time.Second {
				v.Task.Status.State = taskstate.Failed
			}
			m := completeMessage(service(1, 1, 1, 0), append(c.tasks, v)...)
			m.Now = begin + int64(at+c.ahead)
			return map[string]*controlv1.WatchServiceStatusResponse{"1": m, "2": m}
		})
		if r.err == nil && len(r.failures) == 0 {
			t.Errorf("%s: success after %v, want none for a task that crashes after 2 s", name, r.took)
		}
	}
}

func TestANewServiceWithoutReplicasIsNotMonitored(t *testing.T) {
	m := completeMessage(service(0, 1, 1, 0))
	m.Now = int64(time.Hour)
	r := waitForMembers(t, false, func(time.Duration) map[string]*controlv1.WatchServiceStatusResponse {
		return map[string]*controlv1.WatchServiceStatusResponse{"1": m, "2": m}
	})
	if r.err != nil || len(r.failures) > 0 || r.took != 0 {
		t.Errorf("waited %v, got %v, %v; want success at once", r.took, r.failures, r.err)
	}
}
