package containerd_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/cio"

	"github.com/skep-project/skep/agent/exec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// exec runs a process to its end and returns its exit and output.
func (th *testHost) exec(c exec.Controller, p exec.ProcessSpec) (exec.Exit, string) {
	th.t.Helper()
	output := exec.NewOutput(4096)
	p.ID, p.Stdout, p.Stderr = "test", output, output
	started, err := c.Exec(th.ctx, p)
	th.must(err)
	exit, err := started.Wait()
	th.must(err)
	return exit, output.String()
}

func script(text string) exec.ProcessSpec {
	return exec.ProcessSpec{Args: []string{"sh", "-c", text}}
}

const forever = "trap 'exit 0' TERM; while :; do sleep 0.05; done"

func TestProcessHasSettingsOfContainer(t *testing.T) {
	th := newTestHost(t)
	tmpl := shell(forever)
	tmpl.Container.User, tmpl.Container.Dir, tmpl.Container.Env = "app", "/tmp", []string{"COLOUR=red"}
	tmpl.Container.CapDrop = []string{"CHOWN"}
	_, c := th.start(tmpl)
	const show = "id -u; pwd; echo $FROM $COLOUR; cat /proc/self/cgroup; grep -E 'Cap(Bnd|Eff)|Seccomp:|NoNewPrivs' /proc/self/status"
	own := tmpl.Container
	_, got := th.exec(c, script(show))
	if want := "1000\n/tmp\nimage red\n"; !strings.HasPrefix(got, want) {
		t.Errorf("a process printed %q, want the container's user, directory and variables: %q", got, want)
	}
	twin := shell(show + "; " + forever)
	twin.Container.User, twin.Container.Dir, twin.Container.Env, twin.Container.CapDrop = own.User, own.Dir, own.Env, own.CapDrop
	spec, first := th.start(twin)
	_, got = th.exec(first, script(show))
	th.eventually("the container has printed the same as its additional process", func() bool { return th.printed(spec) == got })
}

func TestAProcessNeedsNoTemporaryFolderOfTheHost(t *testing.T) {
	th := newTestHost(t)
	th.Halt()
	th.must(th.Supervisor.Stop(th.ctx))
	t.Setenv("TMPDIR", "/proc/unwritable")
	t.Setenv("XDG_RUNTIME_DIR", "/proc/unwritable")
	th.Supervise(t)
	_, c := th.start(shell(forever))
	if exit, got := th.exec(c, script("echo healthy")); exit.Code != 0 || got != "healthy\n" {
		t.Errorf("got the exit %v and %q, want 0 and healthy", exit, got)
	}
}

func TestProcessHasOwnUserDirectoryAndVariables(t *testing.T) {
	th := newTestHost(t)
	_, c := th.start(shell(forever))
	p := script("id -u; id -g; pwd; echo $FROM $SIZE")
	p.User, p.Dir, p.Env = "app:more", "/etc", []string{"FROM=exec", "SIZE=1"}
	if _, got := th.exec(c, p); got != "1000\n4000\n/etc\nexec 1\n" {
		t.Errorf("the process printed %q, want its own user, group, directory and variables", got)
	}
}

// TestUserOfAProcessIsNotReadFromAPipe: to open a pipe that has no writer would block for ever.
func TestUserOfAProcessIsNotReadFromAPipe(t *testing.T) {
	th := newTestHost(t)
	_, c := th.start(shell(forever))
	if exit, got := th.exec(c, script("busybox rm /etc/passwd && busybox mkfifo /etc/passwd")); exit.Code != 0 {
		t.Fatalf("replacing /etc/passwd: code %d, %s", exit.Code, got)
	}
	p := script("id")
	p.ID, p.User = "test", "app"
	if _, err := c.Exec(th.ctx, p); err == nil || !strings.Contains(err.Error(), "/etc/passwd is not a regular file") {
		t.Errorf("exec: %v, want that /etc/passwd is not a regular file", err)
	}
}

func TestProcessReadsInputToItsEnd(t *testing.T) {
	th := newTestHost(t)
	_, c := th.start(shell(forever))
	p := exec.ProcessSpec{Args: []string{"cat"}, Stdin: strings.NewReader("one\ntwo")}
	if exit, got := th.exec(c, p); exit.Code != 0 || got != "one\ntwo" {
		t.Errorf("cat ended with code %d and printed %q, want its input", exit.Code, got)
	}
}

func TestProcessHasTerminalOfGivenSize(t *testing.T) {
	th := newTestHost(t)
	_, c := th.start(shell(forever))
	output := exec.NewOutput(4096)
	p, err := c.Exec(th.ctx, exec.ProcessSpec{
		ID: "test", Args: []string{"sh", "-c", "trap 'busybox stty size; exit' WINCH; tty; while :; do sleep 0.05; done"}, Terminal: true, Stdout: output,
	})
	th.must(err)
	th.eventually("the process waits for a signal", func() bool { return strings.HasPrefix(output.String(), "/dev/pts/") })
	th.must(p.Resize(th.ctx, 91, 37))
	_, err = p.Wait()
	th.must(err)
	if !strings.Contains(output.String(), "37 91") {
		t.Errorf("the process printed %q, want the size of its terminal, 37 91", output)
	}
}

func TestProcessThatCannotStartFailsWithReason(t *testing.T) {
	th := newTestHost(t)
	_, c := th.start(shell(forever))
	for range 2 { // nothing of the first one remains
		_, err := c.Exec(th.ctx, exec.ProcessSpec{ID: "test", Args: []string{"nope"}})
		if err == nil || !strings.HasPrefix(err.Error(), `exec: "nope": executable file not found`) || errors.Is(err, exec.ErrGone) {
			t.Errorf("exec: %v, want that the program was not found", err)
		}
	}
}

// TestProcessIsKilledWithItsDescendants checks children that have left the session of their
// parent, and those whose parent has ended.
func TestProcessIsKilledWithItsDescendants(t *testing.T) {
	th := newTestHost(t)
	_, c := th.start(shell(forever))
	ctx, stop := context.WithCancel(th.ctx)
	defer stop()
	output := exec.NewOutput(4096)
	p := script("busybox setsid sleep 1001 & (sleep 1002 &); echo started; sleep 1003")
	p.ID, p.Stdout = "test", output
	started, err := c.Exec(ctx, p)
	th.must(err)
	th.eventually("the process has started its children", func() bool { return output.String() != "" })
	stop()
	if _, err := started.Wait(); !errors.Is(err, context.Canceled) {
		t.Errorf("wait: %v, want %v", err, context.Canceled)
	}
	th.eventually("all sleeping processes have ended, and the container runs", func() bool {
		_, left := th.exec(c, script("cat /proc/[0-9]*/cmdline"))
		return !strings.Contains(left, "sleep\x00100")
	})
}

func TestProcessWithBackgroundChildrenEnds(t *testing.T) {
	th := newTestHost(t)
	_, c := th.start(shell(forever))
	began := time.Now()
	exit, got := th.exec(c, script("sleep 1000 & echo done"))
	if took := time.Since(began); exit.Code != 0 || got != "done\n" || took > 20*time.Second {
		t.Errorf("code %d, output %q after %v; want code 0 soon, although a child keeps the output open", exit.Code, got, took)
	}
}

// TestProcessReplacesHalfStartedOne leaves a process as an agent does that is killed while the shim
// starts it: nothing reads its output.
func TestProcessReplacesHalfStartedOne(t *testing.T) {
	th := newTestHost(t)
	spec, c := th.start(shell(forever))
	cl, own := th.containerd()
	found, err := cl.LoadContainer(own, c.ContainerID())
	th.must(err)
	task, err := found.Task(own, nil)
	th.must(err)
	settings, err := found.Spec(own)
	th.must(err)
	settings.Process.Args = []string{"sleep", "1000"}
	pipes := filepath.Join(th.Dir, "agent", "pipes", spec.Task.String(), "left")
	th.must(os.MkdirAll(pipes, 0o700))
	streams := cio.Config{Stdout: filepath.Join(pipes, "test-stdout"), Stderr: filepath.Join(pipes, "test-stderr")}
	th.must(errors.Join(syscall.Mkfifo(streams.Stdout, 0o600), syscall.Mkfifo(streams.Stderr, 0o600)))
	left, err := task.Exec(own, "test", settings.Process, func(string) (cio.IO, error) { return cio.Load(cio.NewFIFOSet(streams, nil)) })
	th.must(err)
	var starting sync.WaitGroup
	defer starting.Wait()
	starting.Go(func() { _ = left.Start(own) }) // its result depends on the time of its end
	th.eventually("the process runs", func() bool {
		all, err := task.Pids(own)
		return err == nil && len(all) > 1 && slices.ContainsFunc(all, func(p client.ProcessInfo) bool {
			line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", p.Pid))
			return string(line) == "sleep\x001000\x00"
		})
	})
	began := time.Now()
	if exit, got := th.exec(c, script("echo next")); exit.Code != 0 || got != "next\n" || time.Since(began) > 9*time.Second {
		t.Errorf("the next process: code %d, output %q after %v; want that it runs at once", exit.Code, got, time.Since(began))
	}
}

// TestProgramsOfUsersEndWithTheirDaemon starts another runtime, as after the end of a killed daemon.
func TestProgramsOfUsersEndWithTheirDaemon(t *testing.T) {
	th := newTestHost(t)
	_, c := th.start(shell(forever))
	attached, err := c.Exec(th.ctx, exec.ProcessSpec{ID: exec.UserProcess + "attached", Args: []string{"sleep", "1001"}, Stdout: io.Discard, Stderr: io.Discard})
	th.must(err)
	_, err = c.Exec(th.ctx, exec.ProcessSpec{ID: exec.UserProcess + "detached", Args: []string{"sleep", "1002"}, Detached: true})
	th.must(err)
	next := th.newRuntime(th.cluster, th.node)
	ctx, stop := context.WithCancel(th.ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { _ = next.Run(ctx) })
	var left string
	th.eventually("the program of the former daemon has ended", func() bool {
		_, left = th.exec(c, script("cat /proc/[0-9]*/cmdline"))
		return !strings.Contains(left, "sleep\x001001")
	})
	if !strings.Contains(left, "sleep\x001002") {
		t.Errorf("the processes are %q, want also the detached program", left)
	}
	_, _ = attached.Wait() // its result depends on the time of its end
}

func TestPipesOfProcessesAreRemoved(t *testing.T) {
	th := newTestHost(t)
	_, c := th.start(&modelv1.TaskTemplate{Container: shell(forever).GetContainer()})
	th.exec(c, script("true"))
	dir := filepath.Join(th.Dir, "agent", "pipes", c.ContainerID())
	left, err := os.ReadDir(dir)
	th.must(err)
	if len(left) > 0 {
		t.Errorf("%s still contains %v after the end of the process", dir, left)
	}
	th.must(c.Remove(th.ctx))
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s after the removal of the container: %v, want %v", dir, err, os.ErrNotExist)
	}
}
