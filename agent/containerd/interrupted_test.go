package containerd_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/testenv"
)

// stuckRunc is a runc that can stop after a command has taken effect, so that neither its shim nor containerd learns of
// the effect.
type stuckRunc struct{ dir string }

// newStuckRunc makes the next containerd of the test use a stuckRunc.
func newStuckRunc(t *testing.T) stuckRunc {
	t.Helper()
	bin, r := containerdtest.Binaries(t), stuckRunc{t.TempDir()}
	for _, name := range []string{"containerd", "containerd-shim-runc-v2"} {
		if err := os.Symlink(filepath.Join(bin, name), filepath.Join(r.dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	script := fmt.Sprintf(`#!/bin/sh
command=$(cat %[1]s/next 2>/dev/null)
case " $* " in *" ${command:-none} "*)
	rm %[1]s/next
	%[2]s/runc "$@"
	touch %[1]s/stuck
	[ -e %[1]s/resumable ] || exec sleep 1000
	for i in $(seq 10000); do
		[ -e %[1]s/resumed ] && exit
		sleep 0.1
	done
esac
exec %[2]s/runc "$@"
`, r.dir, bin)
	if err := os.WriteFile(filepath.Join(r.dir, "runc"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("SKEP_CONTAINERD_BIN", r.dir)
	return r
}

// interrupt calls do with a time limit that ends when runc has executed the command without an answer.
func (r stuckRunc) interrupt(th *testHost, command string, do func(context.Context) error) {
	th.t.Helper()
	th.must(os.WriteFile(filepath.Join(r.dir, "next"), []byte(command), 0o644))
	for limit := time.Second; ; limit *= 2 {
		ctx, stop := context.WithTimeout(th.ctx, limit)
		err := do(ctx)
		stop()
		if err == nil || errors.Is(err, taskstate.ErrRejected) {
			th.t.Fatalf("runc %s had no answer, and the call returned %v", command, err)
		}
		if os.Remove(filepath.Join(r.dir, "stuck")) == nil {
			return
		}
	}
}

// startAgain repeats a start as the runner of a task does.
func (th *testHost) startAgain(c exec.Controller) {
	th.t.Helper()
	th.eventually("the container starts", func() bool {
		err := c.Start(th.ctx)
		if errors.Is(err, taskstate.ErrRejected) || errors.Is(err, exec.ErrGone) {
			th.t.Fatal(err)
		}
		return err == nil
	})
}

// stopShim stops the shim of a task, so that it neither answers nor ends. It returns its pid.
func (th *testHost) stopShim(spec exec.Spec) int {
	th.t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", th.containerPID(spec)))
	th.must(err)
	_, parent, _ := strings.Cut(string(status), "PPid:")
	pid, err := strconv.Atoi(strings.Fields(parent)[0])
	th.must(err)
	testenv.Suspend(th.t, pid)
	return pid
}

// runcState is the directory in which runc stores its state of a task's container.
func runcState(spec exec.Spec) string {
	return filepath.Join("/run/containerd/runc/skep", spec.Task.String())
}

func TestStartRemovesWhatACreationWithoutAnAnswerLeft(t *testing.T) {
	runc := newStuckRunc(t)
	th := newTestHost(t)
	for name, leave := range map[string]func(exec.Spec, exec.Controller){
		"container of runc": func(_ exec.Spec, c exec.Controller) { runc.interrupt(th, "create", c.Start) },
		"container of runc and its shim": func(spec exec.Spec, c exec.Controller) {
			runc.interruptCreationAndShim(th, spec, c)
		},
		"empty state of runc": func(spec exec.Spec, _ exec.Controller) { th.must(os.MkdirAll(runcState(spec), 0o711)) },
	} {
		t.Run(name, func(t *testing.T) {
			spec := th.spec(shell("exit 7"))
			c := th.runtime.Task(spec)
			th.must(c.Prepare(th.ctx))
			leave(spec, c)
			th.startAgain(c)
			if end, err := c.Wait(th.ctx); err != nil || end.Code != 7 {
				t.Errorf("ended %+v, %v; want code 7", end, err)
			}
		})
	}
}

// interruptCreationAndShim stops the shim of a container as soon as runc has created it, and then abandons the start. containerd
// can remove the container only with a shim that answers. The result is the pid of the container's process.
func (r stuckRunc) interruptCreationAndShim(th *testHost, spec exec.Spec, c exec.Controller) int {
	th.t.Helper()
	th.must(os.WriteFile(filepath.Join(r.dir, "next"), []byte("create"), 0o644))
	ctx, abandon := context.WithCancel(th.ctx)
	defer abandon()
	done := make(chan error, 1)
	go func() { done <- c.Start(ctx) }()
	th.eventually("runc has created the container", func() bool { return os.Remove(filepath.Join(r.dir, "stuck")) == nil })
	process := th.containerPID(spec)
	th.stopShim(spec)
	abandon()
	if err := <-done; err == nil || errors.Is(err, taskstate.ErrRejected) {
		th.t.Fatalf("runc create had no answer, and the start returned %v", err)
	}
	return process
}

func TestRemoveLeavesNothingOfACreationWithoutAnAnswer(t *testing.T) {
	runc := newStuckRunc(t)
	th := newTestHost(t)
	spec := th.spec(shell("exit 7"))
	c := th.runtime.Task(spec)
	th.must(c.Prepare(th.ctx))
	process := runc.interruptCreationAndShim(th, spec, c)
	th.must(c.Remove(th.ctx))
	if _, err := os.Stat(runcState(spec)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the state of runc: %v; want none", err)
	}
	th.eventually("the process has ended", func() bool { return syscall.Kill(process, 0) != nil })
}

func TestContainerRunsOnAfterItsStartHadNoAnswer(t *testing.T) {
	runc := newStuckRunc(t)
	th := newTestHost(t)
	c := th.runtime.Task(th.spec(shell("trap 'exit 7' TERM; while :; do sleep 0.05; done")))
	th.must(c.Prepare(th.ctx))
	runc.interrupt(th, "start", c.Start)
	th.startAgain(c)
	th.must(c.Shutdown(th.ctx))
	if end, err := c.Wait(th.ctx); err != nil || end.Code != 7 {
		t.Errorf("ended %+v, %v; want code 7", end, err)
	}
}

func TestAProcessWhoseStartHadNoAnswerEnds(t *testing.T) {
	runc := newStuckRunc(t)
	th := newTestHost(t)
	spec, c := th.start(shell("while :; do sleep 0.05; done"))
	runs := func() bool { return strings.Contains(th.commandLines(spec), "sleep\x00777") }
	limit := time.Second
	runc.interrupt(th, "exec", func(context.Context) error {
		th.runtime.SetStartTimeout(limit)
		limit *= 2
		_, err := c.Exec(th.ctx, exec.ProcessSpec{ID: "probe", Args: []string{"sleep", "777"}})
		return err
	})
	th.eventually("the process has ended", func() bool { return !runs() })
	th.runtime.SetStartTimeout(time.Minute)
	p, err := c.Exec(th.ctx, exec.ProcessSpec{ID: "probe", Args: []string{"sh", "-c", "exit 3"}})
	th.must(err)
	if end, err := p.Wait(); err != nil || end.Code != 3 {
		t.Errorf("the next process with the same id ended %+v, %v; want code 3", end, err)
	}
}

// commandLines returns the command lines of all processes of a task.
func (th *testHost) commandLines(spec exec.Spec) (all string) {
	th.t.Helper()
	for _, pid := range strings.Fields(th.group(spec, "cgroup.procs")) {
		line, _ := os.ReadFile("/proc/" + pid + "/cmdline") // empty if it has ended
		all += string(line) + "\n"
	}
	return all
}

// TestNoShimStaysWhenTheDeletionOfItsProcessIsInterrupted: a shim that containerd has forgotten would run until the next start
// of containerd.
func TestNoShimStaysWhenTheDeletionOfItsProcessIsInterrupted(t *testing.T) {
	for name, interrupt := range map[string]func(*testHost, context.CancelFunc){
		"the caller has ended":       func(_ *testHost, stop context.CancelFunc) { stop() },
		"the daemon has been killed": func(th *testHost, _ context.CancelFunc) { th.must(th.runtime.Close()) },
	} {
		t.Run(name, func(t *testing.T) {
			runc := newStuckRunc(t)
			th := newTestHost(t)
			th.must(os.WriteFile(filepath.Join(runc.dir, "resumable"), nil, 0o644))
			th.must(os.WriteFile(filepath.Join(runc.dir, "next"), []byte("delete"), 0o644))
			spec, c := th.start(shell("exit 7"))
			ctx, stop := context.WithCancel(th.ctx)
			defer stop()
			waited := make(chan error, 1)
			go func() { _, err := c.Wait(ctx); waited <- err }()
			th.eventually("runc has deleted the container", func() bool {
				_, err := os.Stat(filepath.Join(runc.dir, "stuck"))
				return err == nil
			})
			interrupt(th, stop)
			th.must(os.WriteFile(filepath.Join(runc.dir, "resumed"), nil, 0o644))
			stop()
			<-waited // its error does not matter, because the exit is stored
			next := th.newRuntime(th.cluster, th.node).Task(spec)
			if end, err := next.Wait(th.ctx); err != nil || end.Code != 7 {
				t.Errorf("ended %+v, %v; want code 7", end, err)
			}
			th.must(next.Remove(th.ctx))
			th.eventually("its shim has ended", func() bool { return len(shimsOf(spec)) == 0 })
		})
	}
}

// shimsOf returns the files of the command lines of a task's shims.
func shimsOf(spec exec.Spec) (found []string) {
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is well formed
	for _, file := range files {
		line, _ := os.ReadFile(file) // empty if the process has ended
		if strings.Contains(string(line), "containerd-shim") && strings.Contains(string(line), spec.Task.String()) {
			found = append(found, file)
		}
	}
	return found
}

// A health check must not take the timeout of containerd for its own.
func TestAContainerWithASilentShimIsUnavailable(t *testing.T) {
	th := newTestHost(t)
	spec, c := th.start(shell("trap exit TERM; while :; do sleep 0.1; done"))
	shim := th.stopShim(spec)
	defer func() { th.must(syscall.Kill(shim, syscall.SIGCONT)) }()
	th.eventually("the shim is silent", func() bool { return c.Signal(th.ctx, syscall.SIGCONT) != nil })
	if _, err := c.Exec(th.ctx, exec.ProcessSpec{ID: "health", Args: []string{"true"}, Detached: true}); !exec.Unavailable(err) {
		t.Errorf("a process in it: %v, want that the runtime does not answer", err)
	}
}
