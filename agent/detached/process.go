package detached

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ErrEnded means that the process has ended.
var ErrEnded = errors.New("the process has ended")

// A Process is a running process: a child of this process, or adopted from an earlier
// daemon.
type Process struct {
	PID   int
	fd    int       // refers to this process even if its pid is reused
	child *exec.Cmd // nil if the process was adopted
}

// Open opens a process that another daemon started. The error wraps syscall.ESRCH if it
// has ended. The caller must call Release.
func Open(pid int) (*Process, error) { return open(pid, nil) }

func open(pid int, child *exec.Cmd) (*Process, error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil, fmt.Errorf("process %d: %w", pid, err)
	}
	return &Process{PID: pid, fd: fd, child: child}, nil
}

// Adopted reports whether an earlier daemon started the process.
func (p *Process) Adopted() bool { return p.child == nil }

// Runs reports whether the process was started from the file program. A file that has replaced it at the same path is
// another one.
func (p *Process) Runs(program os.FileInfo) bool {
	file, err := os.Stat(procFile(p.PID, "exe"))
	return err == nil && os.SameFile(file, program)
}

// Release frees the resources of p. The process continues to run.
func (p *Process) Release() { _ = unix.Close(p.fd) }

// EndsWithin reports whether the process ends within d.
func (p *Process) EndsWithin(d time.Duration) (bool, error) {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(p.fd), Events: unix.POLLIN}}, int(d.Milliseconds()))
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil || n == 0 {
			return false, err
		}
		p.reap()
		return true, nil
	}
}

// reap collects the exit status of a child, so that it does not stay a zombie. An adopted
// process may be a child too, started by an earlier Run of this process.
func (p *Process) reap() {
	if p.child != nil {
		_ = p.child.Wait() // the output of the process contains the reason
		return
	}
	_, _ = unix.Wait4(p.PID, nil, unix.WNOHANG, nil)
}

// Wait returns an error that wraps ErrEnded when the process has ended, and the error of
// ctx when that has ended.
func (p *Process) Wait(ctx context.Context) error {
	for ctx.Err() == nil {
		var longest time.Duration
		if p.awaitEnd(ctx) != nil { // for example, the daemon has no free file descriptor
			longest = 200 * time.Millisecond
		}
		done, err := p.EndsWithin(longest)
		if err != nil {
			return err
		}
		if done && p.child != nil {
			return fmt.Errorf("%w: %v", ErrEnded, p.child.ProcessState)
		}
		if done {
			return ErrEnded
		}
	}
	return ctx.Err()
}

// awaitEnd returns nil when the process or ctx has ended. It waits in Go's poller, because a blocked system call keeps the
// scheduler of an idle daemon awake. It uses a copy of the descriptor, so that concurrent calls do not share a deadline.
func (p *Process) awaitEnd(ctx context.Context) error {
	if err := unix.SetNonblock(p.fd, true); err != nil { // otherwise os.NewFile does not use the poller
		return err
	}
	fd, err := unix.FcntlInt(uintptr(p.fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return err
	}
	file := os.NewFile(uintptr(fd), "pidfd")
	defer file.Close() // it has no content
	raw, err := file.SyscallConn()
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = file.SetReadDeadline(time.Now()) })() // it fails only after Close
	err = raw.Read(func(uintptr) bool {
		n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return n != 0 // after an error, the caller asks again
	})
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return nil
	}
	return err
}

// Signal sends a signal. It returns nil if the process has ended.
func (p *Process) Signal(sig syscall.Signal) error {
	err := unix.PidfdSendSignal(p.fd, sig, nil, 0)
	if errors.Is(err, unix.ESRCH) {
		return nil
	}
	return err
}

// Kill kills the process, waits until it has ended, and releases p.
func (p *Process) Kill() error {
	defer p.Release()
	err := p.Signal(syscall.SIGKILL)
	_, werr := p.EndsWithin(10 * time.Second)
	return errors.Join(err, werr)
}

// Terminate terminates the process, and kills it after 10 s.
func (p *Process) Terminate(ctx context.Context) error {
	for _, step := range []struct {
		signal syscall.Signal
		wait   time.Duration
	}{{syscall.SIGTERM, 10 * time.Second}, {syscall.SIGKILL, 10 * time.Second}} {
		if err := p.Signal(step.signal); err != nil {
			return err
		}
		waiting, stop := context.WithTimeout(ctx, step.wait)
		err := p.Wait(waiting)
		stop()
		if errors.Is(err, ErrEnded) {
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return errors.New("the process still runs after SIGKILL")
}
