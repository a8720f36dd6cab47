package volume

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/testenv"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// toRename returns a manager with the ordinary volume db and the pinned volume restored. Each has a file with its name.
func toRename(t *testing.T) (*Manager, *dispatchv1.RenameVolumeRequest) {
	t.Helper()
	m, x := New(t.TempDir()), id.New()
	for _, v := range []exec.Volume{{Name: "db"}, {Name: "restored", Pin: &exec.Pin{ID: x}}} {
		dir, err := m.Attach(t.Context(), id.New(), v)
		must(t, err)
		must(t, os.WriteFile(filepath.Join(dir, v.Name), nil, 0o600))
	}
	return m, &dispatchv1.RenameVolumeRequest{Id: x.Bytes(), Name: "db", Source: "restored", KeepAs: "before"}
}

func TestARenameKeepsTheFormerDataAndContinuesAfterACrash(t *testing.T) {
	t.Parallel()
	for name, earlier := range map[string]func(*Manager) error{
		"nothing":            func(*Manager) error { return nil },
		"the record is lost": func(m *Manager) error { return os.Remove(m.path("db", recordFile)) },
		"one of two renames": func(m *Manager) error { return m.keepAs("db", "before") },
	} {
		m, req := toRename(t)
		must(t, earlier(m))
		for range 2 {
			if resp, err := New(m.dir).Rename(t.Context(), req); err != nil || !resp.GetKept() {
				t.Fatalf("%s: got %v, %v; want kept data", name, resp, err)
			}
		}
		if _, err := m.Remove(t.Context(), &dispatchv1.RemoveVolumeRequest{Name: "db"}); err == nil {
			t.Errorf("%s: a late removal of the former volume succeeds", name)
		}
		if pinned, _ := m.Pinned(); len(pinned) != 2 || !bytes.Equal(pinned["db"].Bytes(), req.GetId()) {
			t.Errorf("%s: ids %v, want that of the source for db, and one that keeps prune from the former data", name, pinned)
		}
		if !exists(m.path("db", dataDir, "restored")) || !exists(m.path("before", dataDir, "db")) {
			t.Errorf("%s: a file is missing", name)
		}
	}
}

func TestARefusedOrPreparedRenameChangesNothing(t *testing.T) {
	t.Parallel()
	type request = dispatchv1.RenameVolumeRequest
	for want, change := range map[string]func(*testing.T, *Manager, *request){
		"<nil>":              func(_ *testing.T, _ *Manager, r *request) { r.Prepare, r.Id = true, nil },
		"other data":         func(_ *testing.T, _ *Manager, r *request) { r.Id = id.New().Bytes() },
		"different names":    func(_ *testing.T, _ *Manager, r *request) { r.KeepAs = "db" },
		"a path":             func(_ *testing.T, _ *Manager, r *request) { r.KeepAs = "a/b" },
		"no such file":       func(_ *testing.T, _ *Manager, r *request) { r.Source = "none" },
		"another volume has": func(t *testing.T, m *Manager, _ *request) { must(t, m.create("before", record{})) },
		"its options": func(t *testing.T, m *Manager, _ *request) {
			must(t, m.write("db", record{Options: map[string]string{"type": "tmpfs", "device": "tmpfs"}}))
		},
		"a disk is mounted": func(t *testing.T, m *Manager, _ *request) {
			testenv.Need(t, testenv.Root)
			data := m.path("db", dataDir)
			must(t, unix.Mount(data, data, "", unix.MS_BIND, ""))
			t.Cleanup(func() { unix.Unmount(data, unix.MNT_DETACH) })
		},
	} {
		t.Run(want, func(t *testing.T) {
			m, req := toRename(t)
			change(t, m, req)
			if _, err := m.Rename(t.Context(), req); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want %s", err, want)
			}
			if !exists(m.path("db", dataDir, "db")) || !exists(m.path("restored", dataDir, "restored")) {
				t.Error("a volume was renamed")
			}
		})
	}
}
