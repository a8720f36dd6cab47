//go:build lab

package browser

import (
	"os"
	"os/exec"
	"testing"

	"github.com/skep-project/skep/integration/internal/rundir"
)

// TestLogin leaves the daemon, the provider and the commands to its script. The suite has a network of its own, so their ports are free.
func TestLogin(t *testing.T) {
	t.Parallel()
	run, err := os.MkdirTemp("", "skep") // short, because a socket's path is limited to 108 bytes
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "node", "login.mjs")
	cmd.Env = append(os.Environ(), "RUN="+run, "WORK="+t.TempDir())
	out, err := cmd.CombinedOutput()
	if t.Logf("%s", out); err != nil {
		t.Errorf("node login.mjs: %v", err)
	}
	if err := rundir.Remove(t.Context(), run); err != nil {
		t.Error(err)
	}
}
