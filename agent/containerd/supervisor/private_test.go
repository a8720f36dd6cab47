package supervisor_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/containerd/supervisor"
)

// daemonEnv is the variable that makes this test binary a daemon. Its value is the
// directory whose containerd the daemon supervises.
const daemonEnv = "SKEP_TEST_DAEMON"

func TestMain(m *testing.M) {
	if dir := os.Getenv(daemonEnv); dir != "" {
		daemon(dir)
	}
	os.Exit(m.Run())
}

func daemon(dir string) {
	s, err := supervisor.New(config(dir, os.Getenv("BIN")))
	if err == nil {
		go func() {
			<-s.Ready()
			fmt.Println("ready")
		}()
		err = s.Run(context.Background())
	}
	fmt.Println(err)
	os.Exit(1)
}

func config(dir, bin string) supervisor.Config {
	return supervisor.Config{StateDir: filepath.Join(dir, "state"), RunDir: filepath.Join(dir, "run"),
		BinDir: bin, HostsDir: filepath.Join(dir, "certs.d"), Log: slog.New(slog.DiscardHandler)}
}

// startDaemon starts a daemon and returns when it is ready.
func startDaemon(t *testing.T, dir string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), daemonEnv+"="+dir, "BIN="+containerdtest.Binaries(t))
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	line := make([]byte, 512)
	n, _ := out.Read(line)
	if string(line[:n]) != "ready\n" {
		t.Fatalf("the daemon printed %q, want ready", line[:n])
	}
	return cmd
}

func TestContainerdOutlivesDaemonAndIsAdopted(t *testing.T) {
	h := containerdtest.Start(t)
	h.Halt()
	stop(t, h.Supervisor)

	first := startDaemon(t, h.Dir)
	pid := h.PID(t)
	if session, err := unix.Getsid(pid); err != nil || session != pid {
		t.Errorf("containerd's session is %d, %v; want %d", session, err, pid)
	}
	cmdline, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil || strings.Count(string(cmdline), "\x00") != 3 {
		t.Errorf("command line %q, %v; want the program, --config and a file", cmdline, err)
	}
	info, err := os.Stat(h.Supervisor.Address())
	if err != nil || info.Mode().Perm()&0o007 != 0 {
		t.Errorf("socket mode %v, %v; want no access for others", info.Mode(), err)
	}
	if err := first.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	first.Wait()

	startDaemon(t, h.Dir)
	if again := h.PID(t); again != pid {
		t.Errorf("the second daemon has containerd process %d, want %d of the first", again, pid)
	}
}

func TestOnlyAContainerdOfAnotherProgramIsOutdated(t *testing.T) {
	h := containerdtest.Start(t)
	pid := h.PID(t)
	upgraded := t.TempDir()
	for _, name := range []string{"containerd", "containerd-shim-runc-v2", "runc"} {
		if out, err := exec.Command("cp", filepath.Join(containerdtest.Binaries(t), name), upgraded).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	next, err := supervisor.New(config(h.Dir, upgraded))
	if err != nil {
		t.Fatal(err)
	}
	runs := func() bool { return unix.Kill(pid, 0) == nil }

	if err := next.StopOutdated(t.Context()); err == nil || !runs() {
		t.Fatalf("beside another daemon: error %v, containerd runs: %t; want both", err, runs())
	}
	h.Halt()
	if err := h.Supervisor.StopOutdated(t.Context()); err != nil || !runs() {
		t.Fatalf("with the same program: error %v, containerd runs: %t; want it to run", err, runs())
	}
	program := filepath.Join(upgraded, "containerd")
	if err := errors.Join(os.Rename(program, program+".whole"), os.WriteFile(program, []byte("\x7fELF"), 0o700)); err != nil {
		t.Fatal(err)
	}
	if err := next.StopOutdated(t.Context()); err == nil || !runs() {
		t.Fatalf("with a damaged program: error %v, containerd runs: %t; want both", err, runs())
	}
	if err := os.Rename(program+".whole", program); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second call finds no process
		if err := next.StopOutdated(t.Context()); err != nil || runs() {
			t.Fatalf("with another program: error %v, containerd runs: %t; want neither", err, runs())
		}
	}
	if _, err := os.Stat(next.Address()); err == nil {
		t.Error("the socket is left, so clients would not wait for the next containerd")
	}
}

func stop(t *testing.T, s *supervisor.Supervisor) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if err := s.Stop(ctx); err != nil {
		t.Fatal(err)
	}
}

func TestContainerdHasItsOwnCgroup(t *testing.T) {
	h := containerdtest.Start(t)
	groups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", h.PID(t)))
	if want := h.CgroupParent + "/containerd\n"; err != nil || !strings.Contains(string(groups), want) {
		t.Errorf("cgroups %q, %v; want %q among them", groups, err, want)
	}
}

func TestSecondSupervisorIsRefused(t *testing.T) {
	h := containerdtest.Start(t)
	second, err := supervisor.New(config(h.Dir, containerdtest.Binaries(t)))
	if err != nil {
		t.Fatal(err)
	}
	if err := second.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "another daemon supervises it") {
		t.Errorf("Run: %v, want an error because another daemon supervises the directory", err)
	}
}

func TestContainerdWithoutPIDFileIsAdopted(t *testing.T) {
	h := containerdtest.Start(t)
	pid := h.PID(t)
	h.Halt()
	file := filepath.Join(h.Dir, "run", "containerd.pid")
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	h.Supervise(t)
	if again := h.PID(t); again != pid {
		t.Errorf("containerd process %d, want the first, %d", again, pid)
	}
}

func TestReusedPIDIsIgnored(t *testing.T) {
	h := containerdtest.Start(t)
	h.Halt()
	stop(t, h.Supervisor)
	other := exec.Command("sleep", "60")
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { other.Process.Kill(); other.Wait() })
	file := filepath.Join(h.Dir, "run", "containerd.pid")
	if err := os.WriteFile(file, fmt.Appendln(nil, other.Process.Pid), 0o644); err != nil {
		t.Fatal(err)
	}
	h.Supervise(t)
	if h.PID(t) == other.Process.Pid {
		t.Error("the supervisor adopted a process that is not containerd")
	}
	if err := other.Process.Signal(syscall.Signal(0)); err != nil {
		t.Errorf("the other process: %v, want it running", err)
	}
}

func TestStopIsIdempotent(t *testing.T) {
	h := containerdtest.Start(t)
	pid := h.PID(t)
	h.Halt()
	stop(t, h.Supervisor)
	stop(t, h.Supervisor)
	cmdline, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if len(cmdline) > 0 {
		t.Errorf("containerd %d still runs", pid)
	}
}

func TestMissingBinariesAreReported(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	_, err := supervisor.New(config(t.TempDir(), t.TempDir()))
	if err == nil {
		t.Fatal("New without binaries returned no error")
	}
	for _, want := range []string{"containerd: neither in", "containerd-shim-runc-v2: neither", "runc: neither", "make install", "--containerd"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("error %q lacks %q", err, want)
		}
	}
}

func TestConfigErrorsAreReportedTogether(t *testing.T) {
	_, err := supervisor.New(supervisor.Config{StateDir: "here", RunDir: "/" + strings.Repeat("long", 30), BinDir: "/bin"})
	if err == nil {
		t.Fatal("New with an invalid configuration returned no error")
	}
	for _, want := range []string{`state directory "here"`, "too long for a socket's name", "log: missing"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("error %q lacks %q", err, want)
		}
	}
}
