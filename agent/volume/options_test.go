package volume

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/testenv"
)

// bindTo returns a volume that is a directory of the host, as a changed service describes it.
func bindTo(dir string) exec.Volume {
	return exec.Volume{Name: "data", Options: map[string]string{"type": "none", "o": "bind", "device": dir}, CheckOptions: true}
}

// TestChangedOptionsNeverGiveATaskTheOldData corrects a wrong path, and then changes the right one.
func TestChangedOptionsNeverGiveATaskTheOldData(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	host, m := t.TempDir(), New(t.TempDir())
	one, two := filepath.Join(host, "one"), filepath.Join(host, "two")
	must(t, os.Mkdir(one, 0o700))
	must(t, os.Mkdir(two, 0o700))
	must(t, os.WriteFile(filepath.Join(one, "f"), nil, 0o600))
	if _, err := m.Attach(t.Context(), id.New(), bindTo(filepath.Join(host, "wrong"))); !errors.Is(err, taskstate.ErrRejected) {
		t.Fatalf("a directory that does not exist: %v, want a rejection, because no later attempt would succeed", err)
	}

	task := id.New()
	dir, err := m.Attach(t.Context(), task, bindTo(one))
	must(t, err)
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }) // fails if the test has passed
	if !exists(filepath.Join(dir, "f")) {
		t.Error("the corrected path has no effect")
	}
	must(t, m.Detach(t.Context(), task))

	_, err = m.Attach(t.Context(), id.New(), bindTo(two))
	if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "device="+one) || !strings.Contains(err.Error(), "device="+two) {
		t.Errorf("a task with another path: %v, want a rejection with both", err)
	}
	for name, v := range map[string]exec.Volume{
		"an older service with other options": {Name: "data", Options: bindTo(two).Options},
		"a service without options":           {Name: "data", CheckOptions: true},
	} {
		task := id.New()
		if _, err := m.Attach(t.Context(), task, v); err != nil || !exists(filepath.Join(dir, "f")) {
			t.Errorf("%s: %v, want the volume as it is", name, err)
		}
		must(t, m.Detach(t.Context(), task))
	}
}

func TestANewPasswordReplacesTheOldOne(t *testing.T) {
	t.Parallel()
	m := New(t.TempDir())
	share := func(password string) exec.Volume {
		return exec.Volume{Name: "share", Options: map[string]string{"type": "cifs", "device": "//host/share", "o": "password=" + password}, CheckOptions: true}
	}
	must(t, m.create("share", record{Options: share("old").Options}))
	r, err := m.open("share", share("new"))
	must(t, err)
	if stored, err := m.read("share"); err != nil || r.Options["o"] != "password=new" || stored.Options["o"] != "password=new" {
		t.Errorf("options %v, stored %v, %v; want the new password", r.Options, stored.Options, err)
	}
}
