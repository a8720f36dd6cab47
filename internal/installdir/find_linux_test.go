package installdir

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

const printVariable = "SKEP_TEST_PRINT_PREFIX"

func TestMain(m *testing.M) {
	if os.Getenv(printVariable) != "" {
		os.Stdout.WriteString(string(Find()) + "\n")
		return
	}
	os.Exit(m.Run())
}

func TestTheProgramAndTheScriptFindTheSamePrefix(t *testing.T) {
	testenv.Need(t, testenv.Root, "sh", "mount", "/opt", "/usr/local")
	const readOnly = "mount -o remount,ro /usr/local"
	installed := func(p Prefix) string { return "mkdir -p " + p.Lib() + " && : >" + p.List() }
	for name, tt := range map[string]struct {
		prepare string
		want    Prefix
	}{
		"a usual host":                        {":", Usual},
		"a read-only /usr/local":              {readOnly, Fallback},
		"an installation that is read-only":   {installed(Usual) + " && " + readOnly, Usual},
		"a /usr/local that is writable again": {installed(Fallback), Fallback},
	} {
		self, err := os.Open("/proc/self/exe") // the mounts can hide its path
		if err != nil {
			t.Fatal(err)
		}
		defer self.Close()
		script := "set -e; mount -t tmpfs none /usr/local; mount -t tmpfs none /opt; " + tt.prepare + "\n" + FindScript() + "\necho $prefix; /proc/self/fd/3"
		cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
		cmd.Env, cmd.ExtraFiles = append(os.Environ(), printVariable+"=1"), []*os.File{self}
		cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
		if out, err := cmd.CombinedOutput(); err != nil || string(out) != strings.Repeat(string(tt.want)+"\n", 2) {
			t.Errorf("%s: got %q and the error %v, want %s twice", name, out, err, tt.want)
		}
	}
}
