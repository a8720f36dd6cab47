package containerd_test

import (
	"context"
	"errors"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/exec"
)

func (th *testHost) awaitOutput(spec exec.Spec, text string) {
	th.t.Helper()
	th.eventually("the program prints "+text, func() bool { return strings.Contains(th.printed(spec), text) })
}

// Many programs take a second signal as the order to end without cleaning up.
func TestAForcedStopDoesNotRepeatTheStopSignal(t *testing.T) {
	th := newTestHost(t)
	spec, c := th.start(shell("trap 'echo term' TERM; echo up; while :; do sleep 0.05; done"))
	th.awaitOutput(spec, "up")
	stopped := make(chan error)
	go func() { stopped <- c.Shutdown(th.ctx) }()
	th.awaitOutput(spec, "term")
	th.eventually("containerd has confirmed the signal", func() bool { return containerd.HasSignalled(c) })
	th.must(c.ForceStop(th.ctx))
	<-stopped
	if got := strings.Count(th.printed(spec), "term"); got != 1 {
		t.Errorf("%d stop signals, want 1", got)
	}
}

func TestTheEndOfAnExclusiveProgramWithAChildIsSeenWithoutItsShim(t *testing.T) {
	th := newTestHost(t)
	renew(guarded(t, th), time.Minute, time.Minute)
	spec, c := th.exclusive(shell("sleep 600 & echo up; wait"))
	th.must(c.Start(th.ctx))
	th.awaitOutput(spec, "up")
	program := th.containerPID(spec)
	shim := th.stopShim(spec)
	defer func() { th.must(syscall.Kill(shim, syscall.SIGCONT)) }()
	th.must(syscall.Kill(int(program), syscall.SIGKILL))
	th.eventually("the end of the program", func() bool { return !c.HasProcesses() })
}

func TestAForcedStopEndsAContainerDuringAHealthCheckWithoutItsShim(t *testing.T) {
	th := newTestHost(t)
	spec, c := th.start(shell("trap 'exit 0' TERM; until [ -e /checked ]; do sleep 0.05; done; echo up; while :; do sleep 0.05; done"))
	ctx, stop := context.WithTimeout(th.ctx, 15*time.Second)
	defer stop()
	check, output := script("touch /checked; sleep 600"), exec.NewOutput(4096)
	check.ID, check.Stdout, check.Stderr = "check", output, output
	_, err := c.Exec(ctx, check)
	th.must(err)
	th.awaitOutput(spec, "up")
	th.stopShim(spec)
	th.must(c.ForceStop(ctx))
}

// An operator has deleted the database of containerd, and not rebooted.
func TestAContainerThatContainerdHasForgottenIsGoneOnlyWithItsProcesses(t *testing.T) {
	th := newTestHost(t)
	for name, call := range map[string]func(exec.Controller) error{
		"Wait":     func(c exec.Controller) error { _, err := c.Wait(th.ctx); return err },
		"Shutdown": func(c exec.Controller) error { return c.Shutdown(th.ctx) },
	} {
		spec, c := th.start(shell("trap 'exit 0' TERM; echo up; while :; do sleep 0.05; done"))
		th.awaitOutput(spec, "up")
		direct, ctx := th.containerd()
		th.must(direct.ContainerService().Delete(ctx, c.ContainerID()))
		if err := call(c); err != nil && !errors.Is(err, exec.ErrGone) || c.HasProcesses() {
			t.Errorf("%s: %v, and processes are left: %v; want none", name, err, c.HasProcesses())
		}
		th.eventually("the removal", func() bool { return c.Remove(th.ctx) == nil })
	}
}
