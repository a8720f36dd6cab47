package task

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// newCheckedFixture returns a fixture whose container has a health check, and a function that sets
// the script of the check. The container takes 3 seconds to stop, with exit code 0.
func newCheckedFixture(script string) (*fixture, func(script string)) {
	f := newFixture()
	f.spec.Template.Container.Health = &modelv1.HealthCheck{
		Test: []string{containerspec.TestCommand, "check"}, Interval: int64(10 * time.Second), Retries: 2,
	}
	var current atomic.Value
	current.Store(script)
	f.host.SetScript(func(exec.Spec) exectest.Script {
		return exectest.Script{StopDelay: 3 * time.Second, Process: func(exec.ProcessSpec) string { return current.Load().(string) }}
	})
	return f, func(script string) { current.Store(script) }
}

func TestTaskIsStartingUntilHealthy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, set := newCheckedFixture("exit 1")
		go f.runner(taskstate.Running, nil).Run(t.Context())
		time.Sleep(11 * time.Second)
		f.want(t, "accepted preparing ready starting")
		set("exit 0")
		time.Sleep(5 * time.Second)
		f.want(t, "accepted preparing ready starting running")
	})
}

func TestUnhealthyTaskIsStoppedAndFails(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ first, then, states string }{
		{"exit 0", "echo no answer; exit 1", "accepted preparing ready starting running failed"},
		{"echo no answer; exit 1", "echo no answer; exit 1", "accepted preparing ready starting failed"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, set := newCheckedFixture(tt.first)
			over := make(chan error, 1)
			go func() { over <- f.runner(taskstate.Running, nil).Run(t.Context()) }()
			time.Sleep(6 * time.Second)
			set(tt.then)
			if err := <-over; err != nil {
				t.Fatal(err)
			}
			got := f.want(t, tt.states)
			if got.GetError() != "unhealthy: no answer" || got.ExitCode == nil || len(f.host.Running()) != 0 {
				t.Errorf("status %v with containers %v, want the output of the check, an exit code and no container", got, f.host.Running())
			}
		})
	}
}

// TestNextAgentFailsUnhealthyTask ends the agent while it stops an unhealthy container, whose exit
// code is then 0.
func TestNextAgentFailsUnhealthyTask(t *testing.T) {
	t.Parallel()
	for name, exited := range map[string]bool{"the container still runs": false, "the container has ended": true} {
		synctest.Test(t, func(t *testing.T) {
			f, set := newCheckedFixture("exit 0")
			ctx, stop := context.WithCancel(t.Context())
			over := make(chan error, 1)
			go func() { over <- f.runner(taskstate.Running, nil).Run(ctx) }()
			time.Sleep(6 * time.Second)
			set("exit 1")
			c := f.host.Runtime(f.spec.Cluster, f.spec.Node).Task(f.spec)
			for h := (exec.Health{}); h.State.Unhealthy == ""; h, _ = c.Health(t.Context()) {
				time.Sleep(time.Second)
			}
			stop()
			<-over
			if exited {
				f.host.Exit(f.spec.Task, exec.Exit{})
			}
			if err := f.runner(taskstate.Running, &modelv1.TaskStatus{State: taskstate.Running}).Run(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got := f.want(t, "accepted preparing ready starting running failed"); !strings.HasPrefix(got.GetError(), "unhealthy: ") {
				t.Errorf("%s: status %v, want that the task was unhealthy", name, got)
			}
		})
	}
}

// TestNextAgentStopsUnhealthyTaskThatIsStarting ends the agent while it stops a container that was
// never healthy. The task must not fail before its container has ended.
func TestNextAgentStopsUnhealthyTaskThatIsStarting(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, _ := newCheckedFixture("exit 1")
		ctx, stop := context.WithCancel(t.Context())
		over := make(chan error, 1)
		go func() { over <- f.runner(taskstate.Running, nil).Run(ctx) }()
		c := f.host.Runtime(f.spec.Cluster, f.spec.Node).Task(f.spec)
		for h := (exec.Health{}); h.State.Unhealthy == ""; h, _ = c.Health(t.Context()) {
			time.Sleep(time.Second)
		}
		stop()
		<-over
		if len(f.host.Running()) != 1 {
			t.Fatal("the container ended with the agent")
		}
		if err := f.runner(taskstate.Running, &modelv1.TaskStatus{State: taskstate.Starting}).Run(t.Context()); err != nil {
			t.Fatal(err)
		}
		got := f.want(t, "accepted preparing ready starting failed")
		if !strings.HasPrefix(got.GetError(), "unhealthy: ") || len(f.host.Running()) != 0 {
			t.Errorf("status %v with containers %v, want that the task was unhealthy and no container", got, f.host.Running())
		}
	})
}

func TestExitBeforeFirstSuccessfulCheckCounts(t *testing.T) {
	t.Parallel()
	for code, want := range map[int32]string{0: "complete", 3: "failed"} {
		synctest.Test(t, func(t *testing.T) {
			f, _ := newCheckedFixture("exit 1")
			go f.runner(taskstate.Running, nil).Run(t.Context())
			time.Sleep(7 * time.Second)
			f.host.Exit(f.spec.Task, exec.Exit{Code: code})
			if got := f.want(t, "accepted preparing ready starting "+want); got.GetExitCode() != code || strings.Contains(got.GetError(), "unhealthy") {
				t.Errorf("status %v, want exit code %d and not that it was unhealthy", got, code)
			}
		})
	}
}

func TestTaskThatWaitsForHealthCanBeStopped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, _ := newCheckedFixture("sleep 1h")
		r := f.runner(taskstate.Running, nil)
		go r.Run(t.Context())
		time.Sleep(6 * time.Second) // the check runs
		r.SetDesired(taskstate.Shutdown)
		time.Sleep(3 * time.Second)
		f.want(t, "accepted preparing ready starting shutdown")
	})
}

// panickingCheck is a controller that panics when the health check runs.
type panickingCheck struct{ exec.Controller }

func (panickingCheck) Exec(context.Context, exec.ProcessSpec) (exec.Process, error) { panic("nil map") }

func TestPanicInHealthCheckFailsTask(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, _ := newCheckedFixture("exit 0")
		r := f.runner(taskstate.Running, nil)
		r.ctrl = panickingCheck{r.ctrl}
		if err := r.Run(t.Context()); err == nil {
			t.Error("run returned no error after a panic")
		}
		f.want(t, "accepted preparing ready starting failed")
	})
}

func TestContainerThatWaitsForHealthIsNotAdoptedAsRunning(t *testing.T) {
	t.Parallel()
	starting := &modelv1.TaskStatus{State: taskstate.Starting}
	if got := Adopt(starting, exec.Container{Started: true, Running: true, AwaitsHealth: true}, time.Now()); got != starting {
		t.Errorf("Adopt returned %v, want %v", got, starting)
	}
	if got := Adopt(starting, exec.Container{Started: true, Running: true}, time.Now()); got.GetState() != taskstate.Running {
		t.Errorf("Adopt returned %v for a healthy container, want that it is running", got)
	}
}
