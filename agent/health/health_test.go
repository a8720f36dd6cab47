package health

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fixture is a started container whose check runs the current script.
type fixture struct {
	host *exectest.Host
	spec exec.Spec

	mu     sync.Mutex // guards the fields below
	script string
	checks []time.Duration // times of the checks since the start
}

func newFixture(t *testing.T, check *modelv1.HealthCheck, script string) *fixture {
	t.Helper()
	f := &fixture{host: exectest.NewHost(), script: script, spec: exec.Spec{
		Task: id.New(), Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Health: check}},
	}}
	began := time.Now()
	f.host.SetScript(func(exec.Spec) exectest.Script {
		return exectest.Script{Process: func(exec.ProcessSpec) string {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.checks = append(f.checks, time.Since(began))
			return f.script
		}}
	})
	c := f.agent()
	if err := errors.Join(c.Prepare(t.Context()), c.Start(t.Context())); err != nil {
		t.Fatal(err)
	}
	return f
}

// agent returns the controller of a newly started agent.
func (f *fixture) agent() exec.Controller { return f.host.Runtime(id.ID{}, id.ID{}).Task(f.spec) }

func (f *fixture) set(script string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.script = script
}

func (f *fixture) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.checks)
}

func command(h *modelv1.HealthCheck) *modelv1.HealthCheck {
	h.Test = []string{containerspec.TestShell, "check"}
	return h
}

var discard = Config{Log: slog.New(slog.DiscardHandler)}

func TestAContainerIsHealthySoonAfterItsCheckCanSucceed(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		ready, latest time.Duration
		mostChecks    int
	}{
		{time.Millisecond, 100 * time.Millisecond, 1},
		{time.Second, 1250 * time.Millisecond, 9},
		{12 * time.Second, 15 * time.Second, 20},
		{70 * time.Second, 75 * time.Second, 34},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, command(&modelv1.HealthCheck{}), "exit 1")
			began := time.Now()
			time.AfterFunc(tt.ready, func() { f.set("exit 0") })
			if err := AwaitHealthy(t.Context(), f.agent(), discard); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(began); took < tt.ready || took > tt.latest || f.count() > tt.mostChecks {
				t.Errorf("ready after %v: healthy after %v and %d checks, want at most %v and %d", tt.ready, took, f.count(), tt.latest, tt.mostChecks)
			}
		})
	}
}

// ofTeam is the controller of a container that a team owns.
type ofTeam struct{ exec.Controller }

func (o ofTeam) Health(ctx context.Context) (exec.Health, error) {
	h, err := o.Controller.Health(ctx)
	h.MinInterval = time.Second
	return h, err
}

func TestTheFirstChecksKeepTheMinimumIntervalOfATeam(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, command(&modelv1.HealthCheck{}), "exit 1")
		if err := AwaitHealthy(t.Context(), ofTeam{f.agent()}, discard); err == nil {
			t.Fatal("the container is healthy")
		}
		last := time.Duration(0)
		for _, at := range f.checks {
			if at-last < time.Second {
				t.Errorf("checks after %v and %v, want a second between them", last, at)
			}
			last = at
		}
	})
}

// TestFailuresCountAsInDocker checks when a container whose checks always fail is unhealthy. Without
// a start period, the failures of the checks before the first interval do not count.
func TestFailuresCountAsInDocker(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		check *modelv1.HealthCheck
		want  time.Duration
	}{
		{"default values", &modelv1.HealthCheck{}, 90 * time.Second},
		{"two retries", &modelv1.HealthCheck{Retries: 2, Interval: int64(10 * time.Second)}, 20 * time.Second},
		{"a start period", &modelv1.HealthCheck{StartPeriod: int64(time.Minute)}, 120 * time.Second},
		{"a short interval", &modelv1.HealthCheck{Interval: int64(time.Second)}, 3 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, command(tt.check), "exit 1")
			began := time.Now()
			err := AwaitHealthy(t.Context(), f.agent(), discard)
			if took := time.Since(began); !errors.Is(err, UnhealthyError("unhealthy: the check exited with code 1")) || took != tt.want {
				t.Errorf("%s: %v after %v, want unhealthy after %v", tt.name, err, took, tt.want)
			}
		})
	}
}

// clockSetBack is the controller of a container that was started before the clock was set back by a
// day.
type clockSetBack struct{ exec.Controller }

func (c clockSetBack) Health(ctx context.Context) (exec.Health, error) {
	h, err := c.Controller.Health(ctx)
	h.StartedAt = h.StartedAt.Add(24 * time.Hour)
	return h, err
}

func TestFailuresCountAfterTheClockWasSetBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, command(&modelv1.HealthCheck{StartPeriod: int64(time.Minute)}), "exit 1")
		began := time.Now()
		err := AwaitHealthy(t.Context(), clockSetBack{f.agent()}, discard)
		if took := time.Since(began); !errors.Is(err, UnhealthyError("unhealthy: the check exited with code 1")) || took != 2*time.Minute {
			t.Errorf("%v after %v, want unhealthy after 2m: three failures after the start period", err, took)
		}
	})
}

func TestHealthyContainerBecomesUnhealthy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, command(&modelv1.HealthCheck{Interval: int64(10 * time.Second)}), "exit 0")
		if err := AwaitHealthy(t.Context(), f.agent(), discard); err != nil {
			t.Fatal(err)
		}
		result := make(chan error, 1)
		go func() { result <- AwaitUnhealthy(t.Context(), f.agent(), discard) }()
		time.Sleep(time.Hour)
		f.set("exit 1")
		time.Sleep(25 * time.Second) // two failures
		f.set("exit 0")
		time.Sleep(time.Hour)
		f.set("echo connection refused; exit 1")
		failing := time.Now()
		if err := <-result; !errors.Is(err, UnhealthyError("unhealthy: connection refused")) {
			t.Errorf("AwaitUnhealthy: %v, want the output of the last check", err)
		}
		if took := time.Since(failing); took <= 20*time.Second || took > 30*time.Second {
			t.Errorf("unhealthy after %v, want 20s to 30s: at the third failure since the last success", took)
		}
	})
}

// TestNextAgentContinuesCheck restarts the agent after two of three failures.
func TestNextAgentContinuesCheck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, command(&modelv1.HealthCheck{Interval: int64(10 * time.Second)}), "exit 0")
		if err := AwaitHealthy(t.Context(), f.agent(), discard); err != nil {
			t.Fatal(err)
		}
		checks := f.count()
		if err := AwaitHealthy(t.Context(), f.agent(), discard); err != nil || f.count() != checks {
			t.Errorf("the next agent: %v after %d checks, want that the container is still healthy, without a check", err, f.count()-checks)
		}
		f.set("exit 1")
		ctx, stop := context.WithCancel(t.Context())
		result := make(chan error, 1)
		go func() { result <- AwaitUnhealthy(ctx, f.agent(), discard) }()
		for f.count() < checks+2 {
			time.Sleep(time.Second)
		}
		synctest.Wait()
		stop()
		if err := <-result; !errors.Is(err, context.Canceled) {
			t.Fatalf("the first agent: %v, want %v", err, context.Canceled)
		}
		for _, agent := range []string{"second", "third"} {
			if err := AwaitUnhealthy(t.Context(), f.agent(), discard); !errors.Is(err, UnhealthyError("unhealthy: the check exited with code 1")) {
				t.Errorf("the %s agent: %v, want unhealthy", agent, err)
			}
		}
		if n := f.count() - checks; n != 3 {
			t.Errorf("unhealthy after %d failures, want 3 over all agents", n)
		}
	})
}

func TestCheckThatHangsFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, command(&modelv1.HealthCheck{Interval: int64(time.Second), Timeout: int64(3 * time.Second), Retries: 1}), "echo waiting; sleep 1h")
		began := time.Now()
		err := AwaitHealthy(t.Context(), f.agent(), discard)
		if !errors.Is(err, UnhealthyError("unhealthy: the check took longer than 3s: waiting")) || time.Since(began).Round(time.Second) != 7*time.Second {
			t.Errorf("%v after %v, want the timeout after 7s, because the first check is early and does not count", err, time.Since(began))
		}
	})
}

func TestRuntimeThatDoesNotAnswerChangesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, command(&modelv1.HealthCheck{Interval: int64(time.Second), Retries: 1}), "exit 0")
		if err := AwaitHealthy(t.Context(), f.agent(), discard); err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithTimeout(t.Context(), time.Hour)
		defer stop()
		time.AfterFunc(time.Minute-2*time.Second, func() { f.set("sleep 1h") }) // this check takes too long while the runtime is down
		time.AfterFunc(time.Minute, func() { f.host.SetDown(true) })
		time.AfterFunc(30*time.Minute, func() { f.set("exit 0"); f.host.SetDown(false) })
		if err := AwaitUnhealthy(ctx, f.agent(), discard); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("AwaitUnhealthy: %v, want that the container stays healthy", err)
		}
	})
}

func TestContainerWithoutCheckIsNotChecked(t *testing.T) {
	t.Parallel()
	for _, check := range []*modelv1.HealthCheck{nil, {Test: []string{containerspec.TestNone}}, {Interval: 1}} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, check, "exit 1")
			for name, await := range map[string]func(context.Context, exec.Controller, Config) error{"AwaitHealthy": AwaitHealthy, "AwaitUnhealthy": AwaitUnhealthy} {
				if err := await(t.Context(), f.agent(), discard); !errors.Is(err, ErrNoCheck) {
					t.Errorf("%s with check %v: %v, want %v", name, check, err, ErrNoCheck)
				}
			}
		})
	}
}

func TestReasonIsOneShortPrintableLine(t *testing.T) {
	t.Parallel()
	for _, output := range []string{"\x1b[31mred\x1b[0m\r\n\tline two\n", "\x9b2J\xff\xfe\u202e", strings.Repeat("\xff", maxReason), strings.Repeat("<ü\x00", 10_000)} {
		got := failure(words(outputOf(output))).reason
		if len(got) > maxReason || strings.ContainsFunc(got, func(r rune) bool { return !unicode.IsPrint(r) }) || !strings.HasPrefix(got, "unhealthy: ") {
			t.Errorf("output %.40q gives the reason %q, want at most %d printable bytes", output, got, maxReason)
		}
	}
	if got, want := failure(words(outputOf(" wget:\n  no route "))).reason, "unhealthy: wget: no route"; got != want {
		t.Errorf("reason %q, want %q", got, want)
	}
}

func outputOf(text string) *exec.Output {
	o := exec.NewOutput(maxReason)
	_, _ = o.Write([]byte(text))
	return o
}
