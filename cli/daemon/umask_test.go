package daemon

import (
	"os/exec"
	"testing"
)

func TestCommandsOfTheOperatorKeepTheUmaskWithWhichTheDaemonWasStarted(t *testing.T) {
	t.Parallel()
	out, err := exec.CommandContext(t.Context(), "/bin/sh", "-c", umask(0o077).forCommand("true | umask")).Output()
	if err != nil || string(out) != "0077\n" {
		t.Errorf("the command has the umask %q, %v; want 0077", out, err)
	}
	if got := umask(0o077).forCommand(""); got != "" {
		t.Errorf("without a command: got %q, want none", got)
	}
}
