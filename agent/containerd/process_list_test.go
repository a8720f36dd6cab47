package containerd

import (
	"errors"
	"io"
	"os"
	osexec "os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

func TestAProcessCannotChooseItsParentByItsName(t *testing.T) {
	t.Parallel()
	program := filepath.Join(t.TempDir(), ") S 7 7 7 (\n")
	child := osexec.CommandContext(t.Context(), program, "-c", "echo; read line")
	child.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	_, inErr := child.StdinPipe()
	out, outErr := child.StdoutPipe()
	began := time.Now()
	if err := errors.Join(inErr, outErr, os.Symlink("/bin/sh", program), child.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = child.Wait() }) // the end of the test kills it
	if _, err := io.ReadFull(out, make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	pid := child.Process.Pid

	all, err := readProcesses()
	if want := (processStat{parent: os.Getpid(), session: pid}); err != nil || all[pid] != want {
		t.Errorf("readProcesses has %+v, %v; want %+v", all[pid], err, want)
	}
	boot, err := bootTime()
	if err != nil {
		t.Fatal(err)
	}
	p, err := processInfo(pid, boot)
	if err != nil || p.PID != pid || p.Parent != os.Getpid() || int(p.UID) != os.Getuid() {
		t.Errorf("got %+v, %v; want process %d with the parent %d and the user %d", p, err, pid, os.Getpid(), os.Getuid())
	}
	if want := program + " -c echo; read line"; p.Command != want || p.Terminal != "" {
		t.Errorf("got the command %q and the terminal %q, want %q and none", p.Command, p.Terminal, want)
	}
	if p.StartedAt.Before(began.Add(-time.Minute)) || p.StartedAt.After(time.Now().Add(time.Minute)) {
		t.Errorf("got the start %v, want about %v", p.StartedAt, began)
	}
}
