package guard_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	osexec "os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/guard"
	"github.com/skep-project/skep/agent/guard/guardtest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/testenv"
)

// A host has the guards of one run directory.
type host struct {
	*guard.Manager
	t            *testing.T
	dir, program string
}

func newHost(t *testing.T) *host {
	t.Helper()
	testenv.Need(t, testenv.Root)
	h := &host{t: t, dir: t.TempDir(), program: guardtest.Program(t)}
	h.Manager = guardtest.New(t, h.dir, h.program)
	return h
}

// renew gives all tasks a lease with the stop signal after stop and the end after kill.
func (h *host) renew(stop, kill time.Duration) exec.Lease {
	now := exec.Uptime()
	l := exec.Lease{Stop: now + stop, Kill: now + kill}
	h.Renew(l, func(id.ID) bool { return true })
	return l
}

// startTask starts a shell script as the program of a task with a lease of a minute.
func startTask(t *testing.T, script string) (h *host, task id.ID, p *program) {
	t.Helper()
	h, task = newHost(t), id.New()
	h.renew(time.Minute, time.Minute)
	return h, task, h.start(task, script)
}

// A program is a process in the PID namespace of a guard, as that of a container.
type program struct {
	*osexec.Cmd
	out *bufio.Reader
	// reap lets this process notice the end of the program, as the shim of a container does. The kernel ends a guard only
	// after that.
	reap func()
	// ended is closed when the program has ended, at the uptime at.
	ended chan struct{}
	at    time.Duration
	err   error
}

// start starts a guard and then a shell script, which must print "ready" first.
func (h *host) start(task id.ID, script string) *program {
	h.t.Helper()
	p := h.startUnreaped(task, script)
	p.reap()
	p.want(h.t, "ready")
	if err := h.SetProcess(task, uint32(p.Process.Pid), syscall.SIGTERM); err != nil {
		h.t.Fatal(err)
	}
	return p
}

// startUnreaped is start for a program whose end this process does not notice at once.
func (h *host) startUnreaped(task id.ID, script string) *program {
	h.t.Helper()
	if err := h.Start(h.t.Context(), task, 7); err != nil {
		h.t.Fatal(err)
	}
	p := &program{Cmd: osexec.CommandContext(h.t.Context(), "sh", "-c", script), ended: make(chan struct{})}
	p.reap = sync.OnceFunc(func() {
		go func() { p.err, p.at = p.Wait(), exec.Uptime(); close(p.ended) }()
	})
	h.t.Cleanup(func() {
		if p.Process != nil {
			p.reap()
		}
		if _, err := h.End(context.Background(), task); err != nil {
			h.t.Error(err)
		}
		if p.Process != nil {
			<-p.ended
		}
	})
	out, in, err := os.Pipe()
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { _ = out.Close() })
	p.out, p.Stdout = bufio.NewReader(out), in
	err = startIn(h.Namespace(task), p.Cmd)
	_ = in.Close() // only the program keeps it open
	if err != nil {
		h.t.Fatal(err)
	}
	return p
}

// startIn starts cmd in a PID namespace.
func startIn(namespace string, cmd *osexec.Cmd) error {
	started := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with this function
		f, err := os.Open(namespace)
		if err == nil {
			defer f.Close()
			err = unix.Setns(int(f.Fd()), unix.CLONE_NEWPID)
		}
		if err == nil {
			err = cmd.Start()
		}
		started <- err
	}()
	return <-started
}

func (p *program) want(t *testing.T, line string) {
	t.Helper()
	if got, err := p.out.ReadString('\n'); strings.TrimSpace(got) != line {
		t.Fatalf("the program prints %q, %v; want %q", got, err, line)
	}
}

// end waits until the program has been killed, and returns when that was.
func (p *program) end(t *testing.T) time.Duration {
	t.Helper()
	<-p.ended
	if state, ok := p.ProcessState.Sys().(syscall.WaitStatus); !ok || state.Signal() != syscall.SIGKILL {
		t.Errorf("the program ended with %v, want SIGKILL", p.err)
	}
	return p.at
}

// guardOf returns the process id of the guard of a task.
func (h *host) guardOf(task id.ID) int {
	h.t.Helper()
	want, err := os.Stat(h.Namespace(task))
	if err != nil {
		h.t.Fatal(err)
	}
	namespaces, err := filepath.Glob("/proc/[0-9]*/ns/pid")
	if err != nil {
		h.t.Fatal(err)
	}
	for _, path := range namespaces {
		pid := 0
		if got, err := os.Stat(path); err != nil || !os.SameFile(got, want) {
			continue
		}
		if _, err := fmt.Sscanf(path, "/proc/%d/ns/pid", &pid); err != nil {
			h.t.Fatal(err)
		}
		if comm, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); strings.TrimSpace(string(comm)) == "guard" {
			return pid
		}
	}
	h.t.Fatal("the guard does not run")
	return 0
}

const (
	forever  = `while :; do sleep 0.01; done`
	ignoring = `trap '' TERM; echo ready; ` + forever // its stop signal
)

func TestAContainerEndsWithItsLease(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	l := h.renew(1500*time.Millisecond, 1800*time.Millisecond)
	// The container cannot harm its guard.
	p := h.start(id.New(), `trap 'echo term' TERM; kill -KILL 1; kill -STOP 1; echo ready; `+forever)
	p.want(t, "term")
	if now := exec.Uptime(); now < l.Stop {
		t.Errorf("the stop signal came %v before the end of the lease", l.Stop-now)
	}
	if at := p.end(t); at < l.Kill || at > l.Kill+time.Second {
		t.Errorf("the program ended %v after its time, want at most a second", at-l.Kill)
	}
}

func TestAGuardActsAsTheFirstProcess(t *testing.T) {
	t.Parallel()
	h, task, p := startTask(t, `trap 'echo signal' USR1; (sh -c 'sleep 0.1' &); echo ready; `+forever)
	pid := h.guardOf(task)
	// The guard handles signals one after the other. So each answer of the program follows what the guard did before.
	for signals := 1; ; signals++ {
		if err := syscall.Kill(pid, syscall.SIGUSR1); err != nil {
			t.Fatal(err)
		}
		p.want(t, "signal")
		left := childrenOf(t, pid)
		if left == "" {
			return
		}
		if signals == 1000 {
			t.Fatalf("the guard keeps the ended processes %s", left)
		}
	}
}

// childrenOf returns the ids of the children of a process, also of those that have ended.
func childrenOf(t *testing.T, pid int) (children string) {
	t.Helper()
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	if err != nil || len(files) == 0 {
		t.Fatalf("process %d has ended, %v", pid, err)
	}
	for _, f := range files {
		text, _ := os.ReadFile(f) // the thread may have ended
		children += string(text)
	}
	return children
}

func TestOnlyAssignedTasksAreRenewed(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	first := h.renew(1500*time.Millisecond, 1600*time.Millisecond)
	kept, lost := id.New(), id.New()
	keeps, loses := h.start(kept, ignoring), h.start(lost, ignoring)
	now := exec.Uptime()
	h.Renew(exec.Lease{Stop: now + time.Minute, Kill: now + time.Minute}, func(t id.ID) bool { return t == kept })
	if at := loses.end(t); at < first.Stop {
		t.Errorf("the program of the other task ended %v before its lease", first.Stop-at)
	}
	if err := keeps.Process.Signal(syscall.Signal(0)); err != nil {
		t.Errorf("the program with the new lease: %v", err)
	}
	end, err := h.End(t.Context(), kept)
	if left := time.Until(end); err != nil || left < 50*time.Second || left > time.Minute {
		t.Errorf("End = %v from now, %v; want the end of the lease in a minute", left, err)
	}
	keeps.end(t)
	if _, err := os.Stat(h.Namespace(kept)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the files of an ended guard: %v, want none", err)
	}
	if end, err := h.End(t.Context(), kept); err != nil || !end.IsZero() {
		t.Errorf("a second End = %v, %v; want no guard", end, err)
	}
}

func TestAContainerDoesNotOutliveItsGuard(t *testing.T) {
	t.Parallel()
	h, task, p := startTask(t, "echo ready; "+forever)
	if err := syscall.Kill(h.guardOf(task), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	p.end(t)
	if err := startIn(h.Namespace(task), osexec.CommandContext(t.Context(), "true")); err == nil {
		t.Error("a process started without the guard")
	}
}

func TestTheNextDaemonContinuesTheGuards(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.renew(1500*time.Millisecond, 1600*time.Millisecond)
	task, other := id.New(), id.New()
	p := h.start(task, "trap 'echo signal' USR1; echo ready; "+forever)
	ends := h.start(other, ignoring)
	next := guardtest.New(t, h.dir, h.program)
	now := exec.Uptime()
	next.Renew(exec.Lease{Stop: now + time.Minute, Kill: now + time.Minute}, func(t id.ID) bool { return t == task })
	if err := next.Start(t.Context(), task, 7); err != nil { // runs already
		t.Fatal(err)
	}
	ends.end(t) // with the former lease
	if err := syscall.Kill(h.guardOf(task), syscall.SIGUSR1); err != nil {
		t.Fatal(err)
	}
	p.want(t, "signal")
	next.Renew(exec.Lease{Stop: now + time.Minute, Kill: now + time.Minute, Ended: 7}, func(id.ID) bool { return true })
	p.end(t)
	// The first manager, that of the former daemon, ends the guard after the test.
	if end, err := next.End(t.Context(), task); err != nil || time.Now().Before(end) {
		t.Errorf("End = %v from now, %v; want the time at which the managers gave up the task", time.Until(end), err)
	}
	if err := next.Start(t.Context(), id.New(), 7); !errors.Is(err, taskstate.ErrRejected) {
		t.Errorf("a guard for a task that the managers have given up: %v, want ErrRejected", err)
	}
}

func TestAGuardNeedsALease(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.renew(0, time.Minute) // has ended
	short, stop := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer stop()
	if err := h.Start(short, id.ID{1}, 7); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("a guard without a lease: %v, want it to wait", err)
	}
	started := make(chan error)
	go func() { started <- h.Start(t.Context(), id.ID{1}, 7) }()
	h.renew(time.Minute, time.Minute)
	if err := <-started; err != nil {
		t.Fatal(err)
	}
	if _, err := h.End(t.Context(), id.ID{1}); err != nil {
		t.Fatal(err)
	}
}

// TestAGuardShowsNothingOfTheHost: the processes of the container see the guard in /proc.
func TestAGuardShowsNothingOfTheHost(t *testing.T) {
	t.Parallel()
	h, task, _ := startTask(t, "echo ready; "+forever)
	proc := fmt.Sprintf("/proc/%d/", h.guardOf(task))
	entries, err := os.ReadDir(proc + "root/")
	if err != nil || len(entries) != 1 || entries[0].Name() != "guard" {
		t.Errorf("root directory = %v, %v; want only the program", entries, err)
	}
	if f, err := os.OpenFile(proc+"exe", os.O_RDWR, 0); err == nil {
		f.Close()
		t.Error("the program can be changed")
	}
	environment, err := os.ReadFile(proc + "environ")
	if err != nil || len(environment) > 0 {
		t.Errorf("environment = %q, %v; want none", environment, err)
	}
	status, err := os.ReadFile(proc + "status")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"\nUid:\t2147470001\t2147470001\t2147470001\t2147470001\n", "\nCapPrm:\t0000000000000020\n", "\nCapEff:\t0000000000000020\n", "\nNoNewPrivs:\t1\n"} {
		if !strings.Contains(string(status), want) {
			t.Errorf("status lacks %q:\n%s", want, status)
		}
	}
}

// TestAGuardHasNoOpenFiles also when the daemon has inherited some, which every program that it starts inherits too.
func TestAGuardHasNoOpenFiles(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.renew(time.Minute, time.Minute)
	for _, path := range []string{"/", "/proc/self/status"} {
		inherited, err := syscall.Open(path, syscall.O_RDONLY, 0) // without O_CLOEXEC
		if err != nil {
			t.Fatal(err)
		}
		defer syscall.Close(inherited)
	}
	task := id.New()
	h.start(task, "echo ready; "+forever)
	dir := fmt.Sprintf("/proc/%d/fd/", h.guardOf(task))
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		to, err := os.Readlink(dir + f.Name())
		if err != nil || !strings.HasPrefix(to, "anon_inode:[event") { // the Go runtime waits with these for its timers
			t.Errorf("open file %s: %q, %v; want none", f.Name(), to, err)
		}
	}
}
