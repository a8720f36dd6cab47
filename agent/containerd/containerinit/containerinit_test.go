package containerinit

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/testenv"
)

// asInit returns this program as the init process of argv.
func asInit(t *testing.T, argv ...string) *exec.Cmd {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), self)
	cmd.Args = Arguments(argv)
	return cmd
}

func TestInitExitsAsItsCommand(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "data"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		argv  []string
		code  int
		error string
	}{
		{[]string{"sh", "-c", "exit 0"}, 0, ""},
		{[]string{"/bin/sh", "-c", "exit 9"}, 9, ""},
		{[]string{"sh", "-c", "kill -KILL $$"}, 137, ""},
		{[]string{"missing"}, 127, "docker-init: start missing: no such file or directory\n"},
		{[]string{dir + "/missing"}, 127, "docker-init: start " + dir + "/missing: no such file or directory\n"},
		{[]string{"data"}, 126, "docker-init: start data: permission denied\n"},
	} {
		cmd := asInit(t, tt.argv...)
		cmd.Env = []string{"PATH=/none:" + dir + ":/usr/bin:/bin"}
		var text strings.Builder
		cmd.Stderr = &text
		err := cmd.Run()
		if exit := (*exec.ExitError)(nil); err != nil && !errors.As(err, &exit) {
			t.Fatal(err)
		}
		if got := cmd.ProcessState.ExitCode(); got != tt.code || text.String() != tt.error {
			t.Errorf("%q: exit code %d, error %q; want %d, %q", tt.argv, got, text.String(), tt.code, tt.error)
		}
	}
}

// started starts cmd and returns its output after the line "ready".
func started(t *testing.T, cmd *exec.Cmd) *bufio.Reader {
	t.Helper()
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	out := bufio.NewReader(pipe)
	if line, err := out.ReadString('\n'); line != "ready\n" {
		t.Fatalf("the command prints %q, %v; want ready", line, err)
	}
	return out
}

func TestInitForwardsSignals(t *testing.T) {
	t.Parallel()
	const script = `trap 'echo hup' HUP; trap 'echo term; exit 3' TERM; echo ready; while :; do sleep 0.01; done`
	cmd := asInit(t, "sh", "-c", script)
	out := started(t, cmd)
	for _, s := range []struct {
		signal syscall.Signal
		want   string
	}{{syscall.SIGHUP, "hup\n"}, {syscall.SIGTERM, "term\n"}} {
		if err := cmd.Process.Signal(s.signal); err != nil {
			t.Fatal(err)
		}
		if got, err := out.ReadString('\n'); got != s.want {
			t.Fatalf("after %v the command prints %q, %v; want %q", s.signal, got, err, s.want)
		}
	}
	if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 3 {
		t.Errorf("init ended with %v, want exit code 3", err)
	}
}

func TestInitRemovesEndedOrphans(t *testing.T) {
	t.Parallel()
	testenv.Need(t, testenv.Root)
	// The inner shell loses its parent, and then ends.
	cmd := asInit(t, "sh", "-c", `(sh -c 'read x; echo orphan' <&3 &) 3<&0; echo ready; while :; do sleep 0.01; done`)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out := started(t, cmd)
	awaitChildren(t, cmd.Process.Pid, 2)
	if _, err := io.WriteString(in, "\n"); err != nil {
		t.Fatal(err)
	}
	if line, err := out.ReadString('\n'); line != "orphan\n" {
		t.Fatalf("the orphan prints %q, %v", line, err)
	}
	awaitChildren(t, cmd.Process.Pid, 1)
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err == nil {
		t.Error("init was killed and reports success")
	}
}

// awaitChildren waits until a process has n children, including those that have ended.
func awaitChildren(t *testing.T, pid, n int) {
	t.Helper()
	var children []string
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		children = nil
		files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			text, _ := os.ReadFile(file) // the thread may have ended
			children = slices.Concat(children, strings.Fields(string(text)))
		}
		if len(children) == n {
			return
		}
	}
	t.Fatalf("process %d has the children %q, want %d", pid, children, n)
}
