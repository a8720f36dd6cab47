package containerdtest

import (
	"errors"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/skep-project/skep/internal/openroot"
)

const ownMountsEnv = "SKEP_TEST_OWN_MOUNTS"

// RanInOpenRoot prepares a test of containers with user namespaces. If such containers cannot search the root directory of this
// machine, it runs the test in a process with another root directory and returns true. The caller must then return.
func RanInOpenRoot(t *testing.T) bool {
	t.Helper()
	Binaries(t)
	if !openroot.Needed() {
		return false
	}
	if os.Getenv(ownMountsEnv) != "" {
		dir, err := os.Getwd()
		if err := errors.Join(err, openroot.Enter()); err != nil {
			t.Fatal(err)
		}
		t.Chdir(dir)
		return false
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env, cmd.SysProcAttr = append(os.Environ(), ownMountsEnv+"=1"), &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS} // Go makes the mounts private
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, output)
	}
	return true
}
