//go:build lab

package hosts

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/testenv"
)

func TestLabsThatStartTogetherRemoveACrashedOne(t *testing.T) {
	testenv.Need(t, testenv.Root)
	dir := t.TempDir()
	for i := range 200 {
		disk := filepath.Join(dir, localPrefix()+"2147483646-5-1", strconv.Itoa(i))
		if err := errors.Join(os.MkdirAll(disk, 0o700), unix.Mount("disk", disk, "tmpfs", 0, "")); err != nil {
			t.Error(err)
		}
	}
	var starting sync.WaitGroup
	for range 8 {
		starting.Go(func() {
			if err := Sweep(dir); err != nil {
				t.Error(err)
			}
		})
	}
	if starting.Wait(); len(Orphans(dir)) > 0 {
		t.Error("the crashed lab remains")
	}
}

func TestALabIsNoOrphanInAnotherPIDNamespace(t *testing.T) {
	const dirVariable = "SKEP_TEST_LAB_DIR"
	if dir := os.Getenv(dirVariable); dir != "" {
		if orphans := Orphans(dir); len(orphans) > 0 {
			t.Errorf("a sweep would remove %v", orphans)
		}
		return
	}
	testenv.Need(t, testenv.Root)
	dir := t.TempDir()
	name, _ := newNames()
	if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
		t.Fatal(err)
	}
	other := exec.CommandContext(t.Context(), "unshare", "--pid", "--fork", "--mount-proc", os.Args[0], "-test.run=^"+t.Name()+"$")
	other.Env = append(os.Environ(), dirVariable+"="+dir)
	if out, err := other.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
