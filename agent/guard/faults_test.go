package guard_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	osexec "os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/guard"
	"github.com/skep-project/skep/agent/guard/guardinit"
	"github.com/skep-project/skep/agent/guard/guardtest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
)

// giveUp gives the host a new lease, after the end of those for the tasks up to index 7.
func giveUp(m *guard.Manager) {
	now := exec.Uptime()
	m.Renew(exec.Lease{Stop: now + time.Minute, Kill: now + time.Minute, Ended: 7}, func(id.ID) bool { return true })
}

// TestTheNextContainerWaitsForThoseThatWereGivenUp: one of them can be from the same slot.
func TestTheNextContainerWaitsForThoseThatWereGivenUp(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.renew(time.Minute, time.Minute)
	p := h.startUnreaped(id.New(), ignoring)
	p.want(t, "ready")
	giveUp(h.Manager)
	next := id.New()
	short, stop := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer stop()
	if err := h.Start(short, next, 8); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the next guard while the former container has not ended: %v, want it to wait", err)
	}
	p.reap()
	if err := h.Start(t.Context(), next, 8); err != nil {
		t.Errorf("the next guard after that: %v", err)
	}
	if _, err := h.End(t.Context(), next); err != nil {
		t.Error(err)
	}
}

func TestATaskThatIsGivenUpWhileItsGuardStartsDoesNotRun(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	starts, goOn, slow := filepath.Join(h.dir, "starts"), filepath.Join(h.dir, "go-on"), filepath.Join(h.dir, "slow")
	if err := errors.Join(unix.Mkfifo(starts, 0o600), unix.Mkfifo(goOn, 0o600)); err != nil {
		t.Fatal(err)
	}
	// Another process writes the script: the kernel refuses to run a file that is open for writing, and the processes that
	// other tests start at this moment inherit the open files of this one.
	write := osexec.CommandContext(t.Context(), "sh", "-c", `cat >"$0" && chmod 700 "$0"`, slow)
	write.Stdin = strings.NewReader(fmt.Sprintf("#!/bin/sh\necho >%s\nread x <%s\nexec %s \"$@\"\n", starts, goOn, h.program))
	if out, err := write.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	m := guardtest.New(t, h.dir, slow)
	now := exec.Uptime()
	m.Renew(exec.Lease{Stop: now + time.Minute, Kill: now + time.Minute}, func(id.ID) bool { return true })
	task, started := id.New(), make(chan error)
	go func() { started <- m.Start(t.Context(), task, 7) }()
	if _, err := os.ReadFile(starts); err != nil {
		t.Fatal(err)
	}
	giveUp(m)
	if err := os.WriteFile(goOn, []byte("\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := <-started; !errors.Is(err, taskstate.ErrRejected) {
		t.Errorf("Start = %v, want ErrRejected", err)
	}
	if _, err := os.Stat(m.Namespace(task)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the namespace of the guard: %v, want none", err)
	}
}

// TestALateLeaseOfAnEndedOneIsIgnored: it was for containers that must not run any more.
func TestALateLeaseOfAnEndedOneIsIgnored(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	giveUp(h.Manager)
	task := id.New()
	if err := h.Start(t.Context(), task, 8); err != nil {
		t.Fatal(err)
	}
	h.renew(time.Hour, time.Hour)
	end, err := h.End(t.Context(), task)
	if err != nil || time.Until(end) > time.Minute {
		t.Errorf("End = %v from now, %v; want the end of the newest lease in a minute", time.Until(end), err)
	}
}

// TestAFullRunDirectoryDoesNotEndTheDaemon: the kernel kills a process that writes to a part of a file for which there is no
// space.
func TestAFullRunDirectoryDoesNotEndTheDaemon(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	dir := filepath.Join(h.dir, "full")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=16k"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
	m := guardtest.New(t, dir, h.program)
	now := exec.Uptime()
	m.Renew(exec.Lease{Stop: now + time.Minute, Kill: now + time.Minute}, func(id.ID) bool { return true })
	// The files for the container have space, the lease has none.
	if err := os.WriteFile(filepath.Join(dir, "other"), make([]byte, 8<<10), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := m.Start(t.Context(), id.New(), 7); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("Start = %v, want ENOSPC", err)
	}
	if left, err := os.ReadDir(filepath.Join(dir, "guards")); err != nil || len(left) > 0 {
		t.Errorf("files of guards: %v, %v; want none", left, err)
	}
}

// TestAGuardThatCannotBeReadIsNotForgotten: otherwise the end of its task would be reported while the container runs. The
// tasks of other services end as always.
func TestAGuardThatCannotBeReadIsNotForgotten(t *testing.T) {
	t.Parallel()
	dir, task := t.TempDir(), id.New()
	lease := filepath.Join(dir, "guards", task.String(), "lease")
	if err := os.MkdirAll(lease, 0o700); err != nil { // cannot be opened as a file
		t.Fatal(err)
	}
	m := guardtest.New(t, dir, "/none")
	if _, err := m.End(t.Context(), id.New()); err != nil {
		t.Errorf("the end of a task without a guard: %v", err)
	}
	if _, err := m.End(t.Context(), task); !errors.Is(err, syscall.EISDIR) {
		t.Errorf("the end of the task = %v, want EISDIR", err)
	}
	if err := m.Start(t.Context(), id.New(), 8); !errors.Is(err, syscall.EISDIR) {
		t.Errorf("the start of another guard = %v, want EISDIR", err)
	}
	if err := os.Remove(lease); err != nil {
		t.Fatal(err)
	}
	if _, err := m.End(t.Context(), task); err != nil {
		t.Errorf("the end of the task when its guard can be read: %v", err)
	}
}

// replaceFile replaces a file by one of n zeros. Its process keeps the former one.
func replaceFile(path string, n int) error {
	return errors.Join(os.Remove(path), os.WriteFile(path, make([]byte, n), 0o600))
}

// TestTheNextDaemonReplacesAnIncompleteGuard: the former one can die at each step of a start.
func TestTheNextDaemonReplacesAnIncompleteGuard(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		// leave changes the files of a guard to those at the death of the daemon.
		leave func(namespace, lease string) error
	}{
		{"before the lease file", func(namespace, lease string) error {
			return errors.Join(unix.Unmount(namespace, unix.MNT_DETACH), os.Remove(lease))
		}},
		{"with an empty lease file", func(namespace, lease string) error {
			return errors.Join(unix.Unmount(namespace, unix.MNT_DETACH), replaceFile(lease, 0))
		}},
		{"before the namespace is mounted", func(namespace, lease string) error {
			return errors.Join(unix.Unmount(namespace, unix.MNT_DETACH), replaceFile(lease, guardinit.PageSize))
		}},
		{"before the id of the guard is written", func(_, lease string) error { return replaceFile(lease, guardinit.PageSize) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			h := newHost(t)
			h.renew(time.Minute, time.Minute)
			task := id.New()
			if err := h.Start(t.Context(), task, 7); err != nil {
				t.Fatal(err)
			}
			pid := h.guardOf(task)
			if err := tt.leave(h.Namespace(task), filepath.Join(h.dir, "guards", task.String(), "lease")); err != nil {
				t.Fatal(err)
			}
			next := &host{Manager: guardtest.New(t, h.dir, h.program), t: t, dir: h.dir, program: h.program}
			next.renew(time.Minute, time.Minute)
			if err := next.Start(t.Context(), task, 7); err != nil {
				t.Fatal(err)
			}
			if now := next.guardOf(task); now == pid {
				t.Error("the incomplete guard is in use")
			}
			if _, err := next.End(t.Context(), task); err != nil {
				t.Error(err)
			}
			if left, err := os.ReadDir(filepath.Join(h.dir, "guards")); err != nil || len(left) > 0 {
				t.Errorf("files of guards: %v, %v; want none", left, err)
			}
			if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) { // it would end with its lease
				t.Error(err)
			}
			if _, err := h.End(t.Context(), task); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestAContainerSeesItsTokenItsProcessAndItsLease(t *testing.T) {
	t.Parallel()
	h, task, p := startTask(t, "echo ready; "+forever)
	read := func(name string) string {
		t.Helper()
		text, err := os.ReadFile(filepath.Join(h.Files(task), name))
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSuffix(string(text), "\n")
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	if fence, pid := read("fence"), read("pid"); fence != "7" || !strings.Contains(string(status), "\t"+pid+"\nNSpgid:") {
		t.Errorf("fence %q and pid %q, want 7 and the process id in the container:\n%s", fence, pid, status)
	}
	for _, minutes := range []int{1, 2} {
		l := h.renew(time.Duration(minutes)*time.Minute, time.Hour)
		var until float64
		if _, err := fmt.Sscan(read("lease-until"), &until); err != nil {
			t.Fatal(err)
		}
		if short := l.Stop.Seconds() - until; short < 0 || short > 0.02 {
			t.Errorf("the container sees a lease until %v s, want %v s", until, l.Stop.Seconds())
		}
	}
	files, err := os.Stat(h.Files(task))
	if err != nil || files.Mode().Perm() != 0o755 {
		t.Errorf("the directory has mode %v, %v; want it readable for all users", files.Mode(), err)
	}
}
