package task

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fixture is a host, a task on it, and the states that its runner has reported.
type fixture struct {
	host *exectest.Host
	spec exec.Spec

	mu      sync.Mutex
	reports []*modelv1.TaskStatus
}

func newFixture() *fixture {
	return &fixture{host: exectest.NewHost(), spec: exec.Spec{
		Task: id.New(), ServiceName: "web", Slot: 1,
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "web"}},
	}}
}

func (f *fixture) report(_ context.Context, status *modelv1.TaskStatus) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reports = append(f.reports, status)
}

// last returns the newest status and the names of all reported states.
func (f *fixture) last() (*modelv1.TaskStatus, string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var names []string
	for _, r := range f.reports {
		names = append(names, taskstate.Name(r.GetState()))
	}
	if len(f.reports) == 0 {
		return nil, ""
	}
	return f.reports[len(f.reports)-1], strings.Join(names, " ")
}

func (f *fixture) runner(desired State, status *modelv1.TaskStatus) *Runner {
	return NewRunner(Config{
		Name: f.spec.Name(), Controller: f.host.Runtime(f.spec.Cluster, f.spec.Node).Task(f.spec),
		Desired: desired, Status: status, Report: f.report, Log: slog.New(slog.DiscardHandler),
	})
}

func (f *fixture) want(t *testing.T, states string) *modelv1.TaskStatus {
	t.Helper()
	synctest.Wait()
	last, got := f.last()
	if got != states {
		t.Errorf("reported %q, want %q", got, states)
	}
	return last
}

func TestTaskRunsUntilShutdown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture()
		r := f.runner(taskstate.Ready, nil)
		go r.Run(t.Context())
		f.want(t, "accepted preparing ready")
		r.SetDesired(taskstate.Running)
		f.want(t, "accepted preparing ready starting running")
		r.SetDesired(taskstate.Shutdown)
		got := f.want(t, "accepted preparing ready starting running shutdown")
		if got.ExitCode == nil || got.GetExitCode() != 0 {
			t.Errorf("status after shutdown: %v, want exit code 0", got)
		}
	})
}

func TestExitDeterminesFinalState(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		exit  exec.Exit
		state State
		err   string
	}{
		{exec.Exit{}, taskstate.Complete, ""},
		{exec.Exit{Code: 7}, taskstate.Failed, "task: non-zero exit (7)"},
		{exec.Exit{Code: 137, OOM: true}, taskstate.Failed, "task: non-zero exit (137): out of memory"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture()
			f.host.SetScript(func(exec.Spec) exectest.Script {
				return exectest.Script{Ends: true, RunFor: time.Minute, Exit: tt.exit}
			})
			r := f.runner(taskstate.Running, nil)
			if err := r.Run(t.Context()); err != nil {
				t.Fatal(err)
			}
			got, _ := f.last()
			if got.GetState() != tt.state || got.GetError() != tt.err || got.GetExitCode() != tt.exit.Code {
				t.Errorf("exit %+v: %v, want %s and %q", tt.exit, got, taskstate.Name(tt.state), tt.err)
			}
		})
	}
}

func TestMissingImageIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture()
		f.spec.Template.Container.Image = "missing"
		if err := f.runner(taskstate.Running, nil).Run(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := f.want(t, "accepted preparing rejected"); got.GetError() != "no such image: missing" {
			t.Errorf("rejected with error %q, want the missing image", got.GetError())
		}
	})
}

func TestARunnerKnowsTheErrorOfTheStepThatItRetries(t *testing.T) {
	t.Parallel()
	refused := errors.New("connection refused")
	for want, script := range map[string]exectest.Script{
		"connection refused (trying again to prepare the task)": {PrepareErr: refused},
		"connection refused (trying again to start the task)":   {StartErr: refused},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture()
			f.host.SetScript(func(exec.Spec) exectest.Script { return script })
			r := f.runner(taskstate.Running, nil)
			go r.Run(t.Context())
			synctest.Wait()
			if got := r.Retry(); !strings.HasSuffix(got, want) {
				t.Errorf("after a failure: %q, want %q", got, want)
			}
			r.SetDesired(taskstate.Shutdown)
			synctest.Wait()
			if got := r.Retry(); got != "" {
				t.Errorf("after the end of the task: %q, want nothing", got)
			}
		})
	}
}

func TestShutdownCancelsPrepare(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture()
		f.host.SetScript(func(exec.Spec) exectest.Script { return exectest.Script{PrepareDelay: time.Hour} })
		r := f.runner(taskstate.Running, nil)
		began := time.Now()
		go r.Run(t.Context())
		f.want(t, "accepted preparing")
		r.SetDesired(taskstate.Shutdown)
		r.SetDesired(taskstate.Running) // never moves back
		f.want(t, "accepted preparing shutdown")
		if time.Since(began) > time.Second || f.host.Starts(f.spec.Task) != 0 {
			t.Errorf("shutdown took %v with %d starts, want at most 1s and none", time.Since(began), f.host.Starts(f.spec.Task))
		}
	})
}

func TestUnavailableRuntimeDoesNotFailTask(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture()
		f.host.SetDown(true)
		go f.runner(taskstate.Running, nil).Run(t.Context())
		time.Sleep(24 * time.Hour)
		f.want(t, "accepted preparing")
		f.host.SetDown(false)
		time.Sleep(11 * time.Second)
		f.want(t, "accepted preparing ready starting running")
		f.host.SetDown(true)
		time.Sleep(24 * time.Hour)
		f.host.SetDown(false)
		f.want(t, "accepted preparing ready starting running")
		f.host.Exit(f.spec.Task, exec.Exit{Code: 2})
		time.Sleep(11 * time.Second)
		f.want(t, "accepted preparing ready starting running failed")
	})
}

func TestRestartedAgentContinuesTask(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture()
		ctx, stop := context.WithCancel(t.Context())
		var first sync.WaitGroup
		first.Go(func() { _ = f.runner(taskstate.Running, nil).Run(ctx) })
		synctest.Wait()
		stop()
		first.Wait()
		if got := f.host.Running(); !slices.Equal(got, []id.ID{f.spec.Task}) {
			t.Fatalf("running %v after the runner ended, want the task", got)
		}
		f.reports = nil
		go f.runner(taskstate.Running, &modelv1.TaskStatus{State: taskstate.Running}).Run(t.Context())
		f.want(t, "")
		f.host.Exit(f.spec.Task, exec.Exit{Code: 1})
		f.want(t, "failed")
		if n := f.host.Starts(f.spec.Task); n != 1 {
			t.Errorf("started %d times, want once", n)
		}
	})
}

func TestRebootFailsTask(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture()
		go f.runner(taskstate.Running, nil).Run(t.Context())
		synctest.Wait()
		f.host.Reboot()
		if got := f.want(t, "accepted preparing ready starting running failed"); got.GetError() != "task: container was lost: the container is gone" {
			t.Errorf("failed with error %q, want a lost container", got.GetError())
		}
	})
}

// panickingController is a controller that panics in Start.
type panickingController struct{ exec.Controller }

func (panickingController) Start(context.Context) error { panic("nil map") }

func TestPanicFailsTask(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture()
		r := f.runner(taskstate.Running, nil)
		r.ctrl = panickingController{r.ctrl}
		if err := r.Run(t.Context()); err == nil {
			t.Error("run returned no error after a panic")
		}
		if got := f.want(t, "accepted preparing ready starting failed"); !strings.Contains(got.GetError(), "nil map") {
			t.Errorf("failed with error %q, want the text of the panic", got.GetError())
		}
	})
}

// TestHostStopOrphansTask checks the state of tasks that their host stops.
// Orphaned tasks get a successor even if the restart policy restarts only failed tasks.
func TestHostStopOrphansTask(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture()
		f.host.SetScript(func(exec.Spec) exectest.Script { return exectest.Script{StopDelay: 3 * time.Second} })
		r := f.runner(taskstate.Running, nil)
		over := make(chan error, 1)
		go func() { over <- r.Run(t.Context()) }()
		f.want(t, "accepted preparing ready starting running")
		began := time.Now()
		r.StopWithHost()
		if err := <-over; err != nil || time.Since(began) != 3*time.Second {
			t.Errorf("Run ended after %v with %v, want 3s and no error", time.Since(began), err)
		}
		got := f.want(t, "accepted preparing ready starting running orphaned")
		if got.ExitCode == nil || !strings.Contains(got.GetError(), "host shuts down") {
			t.Errorf("status %v, want an exit code and the reason", got)
		}
	})
}

func TestHostStopKeepsRequestedShutdown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture()
		r := f.runner(taskstate.Running, nil)
		go r.Run(t.Context())
		f.want(t, "accepted preparing ready starting running")
		r.SetDesired(taskstate.Shutdown)
		r.StopWithHost()
		f.want(t, "accepted preparing ready starting running shutdown")
	})
}

func TestExitBeforeHostStopCounts(t *testing.T) {
	t.Parallel()
	began := time.Now()
	for _, tt := range []struct {
		exit exec.Exit
		want State
	}{
		{exec.Exit{At: began.Add(-time.Second)}, taskstate.Complete},
		{exec.Exit{At: began.Add(-time.Second), Code: 1}, taskstate.Failed},
		{exec.Exit{At: began.Add(time.Second)}, taskstate.Orphaned},
		{exec.Exit{At: began.Add(time.Second), Code: 143}, taskstate.Orphaned},
		{exec.Exit{}, taskstate.Orphaned},
	} {
		if got := hostStopTransition(Outcome{Exit: &tt.exit}, began); got.State != tt.want {
			t.Errorf("%+v: %s, want %s", tt.exit, taskstate.Name(got.State), taskstate.Name(tt.want))
		}
	}
}
