//go:build lab

package main

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/lab"
)

// asMain makes the test binary run as the lab command.
const asMain = "SKEP_LAB_AS_MAIN"

func TestMain(m *testing.M) {
	lab.Init()
	if os.Getenv(asMain) != "" {
		main()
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
	c := labCommand{t, at}
	t.Cleanup(func() {
		c.lab("ctl", "down")
		_ = os.RemoveAll(at)
	})
	return c
}

// lab runs a command of this program, or after the word "ctl" one of "ctl lab". It returns the output and the exit code.
func (c labCommand) lab(args ...string) (string, int) {
	c.Helper()
	cmd := exec.Command("/proc/self/exe", args...)
	if args[0] == "ctl" {
		cmd = exec.Command(filepath.Join(bin(c.T), "ctl"), append([]string{"lab"}, args[1:]...)...)
	}
	cmd.Dir, cmd.Env = c.at, append(os.Environ(), asMain+"=1", "XDG_CONFIG_HOME="+c.at, "CTL_LAB_DIR=lab") // a relative path
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := cmd.Run()
	if exit := (*exec.ExitError)(nil); err != nil && !errors.As(err, &exit) {
		c.Fatal(err)
	}
	c.Logf("lab %s   [%d]\n%s", strings.Join(args, " "), cmd.ProcessState.ExitCode(), out.String())
	return out.String(), cmd.ProcessState.ExitCode()
}

// expect runs a command and checks its exit code and output.
func (c labCommand) expect(code int, want string, args ...string) {
	c.Helper()
	out, got := c.lab(args...)
	if got != code || !strings.Contains(out, want) {
		c.Fatalf("lab %s: %d %q, want %d and %q", strings.Join(args, " "), got, out, code, want)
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
	c := newLabCommand(t)
	c.expect(0, "active, worker", "up", "-hosts", "2", "-swarm", "1", "-bin", bin(t))
	c.expect(1, "a lab is already running", "up", "-hosts", "1", "-bin", bin(t))

	c.expect(0, "dev02 receives no packets from dev01", "partition", "dev01", "dev02", "to")
	c.expect(0, "dev02 receives no packets from dev01", "ctl", "ls")
	c.expect(0, "dev02 is off", "ctl", "kill", "dev02")
	c.expect(0, "its daemon runs", "ctl", "start", "dev02")
	c.expect(0, "drop", "ctl", "sh", "dev02", "nft", "list", "table", "netdev", "skep_lab")
	c.expect(0, "is paused", "ctl", "pause", "dev02")
	c.expect(1, "ctl lab resume dev02", "heal")
	c.expect(0, "continues", "ctl", "resume", "dev02")
	c.expect(0, "all partitions and packet losses have ended", "heal")
	if out, _ := c.lab("ctl", "ls"); strings.Contains(out, "packets") {
		c.Errorf("a partition is still listed after heal: %s", out)
	}
	c.expect(0, "is killed", "daemon", "dev01", "kill")
	c.expect(0, "stopped", "ctl", "ls")
	c.expect(0, "its daemon runs", "ctl", "start", "dev01")
	c.expect(0, "daemon is ready", "log", "dev01")

	c.expect(1, "the lab has dev01, dev02", "isolate", "dev03")
	c.expect(1, "two different hosts", "partition", "dev01", "dev01")

	c.expect(0, "the lab is removed", "ctl", "down")
	c.expect(1, "there is no lab", "heal")
}
