package userns

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"

	"golang.org/x/sys/unix"
)

// mountProcCommand makes a program that contains this package mount the /proc of its PID namespace.
const mountProcCommand = "mount-proc"

func init() {
	if len(os.Args) != 3 || os.Args[1] != mountProcCommand || os.Getppid() != 0 { // 0: the parent is in another PID namespace
		return
	}
	if err := unix.Mount("proc", os.Args[2], "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		_, _ = os.Stderr.WriteString(err.Error())
		os.Exit(1)
	}
	os.Exit(0)
}

// MountProc mounts the /proc of a PID namespace at dir. A container cannot do that for a PID namespace that its user namespace
// does not own. Only a process in the PID namespace can, so MountProc starts one.
func MountProc(ctx context.Context, pidNamespace, dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	var output []byte
	result := make(chan error)
	go func() {
		runtime.LockOSThread()
		err := setPIDNamespace(pidNamespace)
		if err == nil {
			output, err = exec.CommandContext(ctx, "/proc/self/exe", mountProcCommand, dir).CombinedOutput()
		}
		if setPIDNamespace("/proc/thread-self/ns/pid") == nil {
			runtime.UnlockOSThread()
		} // otherwise the thread ends with this goroutine
		result <- err
	}()
	if err := <-result; err != nil {
		return fmt.Errorf("mount /proc: %w: %s", err, bytes.TrimSpace(output))
	}
	return nil
}

// setPIDNamespace sets the PID namespace of the processes that the calling thread starts.
func setPIDNamespace(path string) error {
	ns, err := os.Open(path)
	if err != nil {
		return err
	}
	defer ns.Close()
	return unix.Setns(int(ns.Fd()), unix.CLONE_NEWPID)
}
