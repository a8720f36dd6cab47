package testenv

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"
)

// Suspend stops a process with SIGSTOP, and waits until all its threads stand. The kernel gives the signal to one thread, and
// the others continue until that one gets a CPU.
func Suspend(t testing.TB, pid int) {
	t.Helper()
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		t.Fatalf("suspend process %d: %v", pid, err)
	}
	for poll, limit := time.Tick(time.Millisecond), time.After(time.Minute); hasRunningThread(pid); {
		select {
		case <-poll:
		case <-limit:
			t.Fatalf("suspend process %d: a thread still runs", pid)
		}
	}
}

func hasRunningThread(pid int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid)) // the pattern is valid
	return slices.ContainsFunc(threads, func(name string) bool {
		status, err := os.ReadFile(name)
		return err == nil && !bytes.Contains(status, []byte("State:\tT"))
	})
}
