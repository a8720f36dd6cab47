//go:build lab

package main

import (
	"bytes"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/integration/internal/lab"
)

// asMain makes the test binary run as the lab command.
const asMain = "SKEP_LAB_AS_MAIN"

func TestMain(m *testing.M) {
	lab.Init()
	if os.Getenv(asMain) != "" {
		main()
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// A labCommand runs lab commands like a user.
type labCommand struct {
	*testing.T
	at string
}

func newLabCommand(t *testing.T) labCommand {
	at, err := os.MkdirTemp("", "lab") // short, because a socket's path is limited to 108 bytes
	if err != nil {
		t.Fatal(err)
	}
	d := labCommand{t, at}
	t.Cleanup(func() {
		d.lab("down") // fails if the test has already ended the lab
		_ = os.RemoveAll(at)
	})
	return d
}

// lab runs a command and returns its output and exit code.
func (d labCommand) lab(args ...string) (string, int) {
	d.Helper()
	cmd := exec.Command("/proc/self/exe", append([]string{"-at", filepath.Base(d.at)}, args...)...) // a relative path
	cmd.Dir, cmd.Env = filepath.Dir(d.at), append(os.Environ(), asMain+"=1")
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := cmd.Run()
	if exit := (*exec.ExitError)(nil); err != nil && !errors.As(err, &exit) {
		d.Fatal(err)
	}
	d.Logf("lab %s   [%d]\n%s", strings.Join(args, " "), cmd.ProcessState.ExitCode(), out.String())
	return out.String(), cmd.ProcessState.ExitCode()
}

// expect runs a command and checks its exit code and output.
func (d labCommand) expect(code int, want string, args ...string) {
	d.Helper()
	out, got := d.lab(args...)
	if got != code || !strings.Contains(out, want) {
		d.Fatalf("lab %s: %d %q, want %d and %q", strings.Join(args, " "), got, out, code, want)
	}
}

func bin(t *testing.T) string {
	ctl := os.Getenv("SKEP_BIN")
	if ctl == "" {
		ctl = "../../../bin/ctl"
	}
	dir, err := filepath.Abs(filepath.Dir(ctl))
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestLabCommands(t *testing.T) {
	d := newLabCommand(t)
	d.expect(0, "active, manager", "up", "-hosts", "2", "-swarm", "1", "-bin", bin(t))
	d.expect(0, "active, worker", "ls")
	d.expect(1, "a lab is already running", "up", "-hosts", "1", "-bin", bin(t))

	d.expect(0, "dev02\n", "sh", "dev02", "hostname")
	d.expect(0, "Ready", "sh", "dev01", "ctl", "node", "ls")
	d.expect(7, "", "sh", "dev01", "sh", "-c", "exit 7")
	d.expect(0, `skep_raft_is_leader 1`, "sh", "dev01", "busybox", "wget", "-qO-", "http://dev01:9323/metrics")

	d.expect(0, "dev02 is off", "kill", "dev02")
	d.expect(1, "already off", "kill", "dev02")
	d.expect(1, "lab start dev02", "sh", "dev02", "true")
	d.expect(0, "off", "ls")
	d.expect(0, "its daemon runs", "start", "dev02")
	d.expect(1, "already on", "start", "dev02")

	d.expect(0, "dev02 receives no packets from dev01", "partition", "dev01", "dev02", "to")
	d.expect(0, "dev02 receives no packets from dev01", "ls")
	d.expect(0, "is paused", "pause", "dev02")
	d.expect(1, "lab resume dev02 first", "heal")
	d.expect(0, "continues", "resume", "dev02")
	d.expect(0, "all partitions and packet losses have ended", "heal")
	if out, _ := d.lab("ls"); strings.Contains(out, "packets") {
		d.Errorf("a partition is still listed after heal: %s", out)
	}
	d.expect(0, "is killed", "daemon", "dev01", "kill")
	d.expect(0, "stopped", "ls")
	d.expect(0, "runs", "daemon", "dev01", "start")
	d.expect(0, "daemon is ready", "log", "dev01")

	d.expect(1, "there are dev01 to dev02", "kill", "dev03")
	d.expect(1, "two different hosts", "partition", "dev01", "dev01")
	d.expect(1, "unknown command", "explode", "dev01")

	d.expect(0, "the lab is removed", "down")
	d.expect(1, "no lab is running", "ls")
}

func TestDownRemovesLabOfKilledKeeper(t *testing.T) {
	d := newLabCommand(t)
	d.expect(0, "inactive", "up", "-hosts", "1", "-bin", bin(t))
	keeper := d.keeper()
	out, _ := exec.Command("pgrep", "-P", keeper).Output()
	inits := strings.Fields(string(out))
	if len(inits) != 1 {
		t.Fatalf("the keeper has the children %q, want only the host's init", inits)
	}
	if number, err := strconv.Atoi(keeper); err != nil || syscall.Kill(number, syscall.SIGKILL) != nil {
		t.Fatal("SIGKILL to the keeper failed")
	}
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(50 * time.Millisecond) {
		if _, err := os.Stat("/proc/" + inits[0]); err != nil {
			break
		}
		if time.Now().After(end) {
			t.Fatal("the host's init still runs 20s after its keeper was killed")
		}
	}
	d.expect(1, "no lab is running", "ls")
	d.expect(0, "skep-lab-"+keeper+"-", "down")
	for _, left := range lab.Orphans("") {
		if strings.HasPrefix(left, "skep-lab-"+keeper+"-") {
			t.Errorf("the lab %s was not removed", left)
		}
	}
	d.expect(1, "no lab is running", "down")
}

// keeper returns the process id at the other end of the socket.
func (d labCommand) keeper() string {
	d.Helper()
	conn, err := net.Dial("unix", labDir(d.at).socket())
	if err != nil {
		d.Fatal(err)
	}
	defer conn.Close()
	raw, err := conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		d.Fatal(err)
	}
	var who *unix.Ucred
	var asked error
	if err := raw.Control(func(fd uintptr) { who, asked = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) }); err != nil || asked != nil {
		d.Fatal(err, asked)
	}
	return strconv.Itoa(int(who.Pid))
}
