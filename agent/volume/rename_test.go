package volume

import (
	"bytes"
	"errors"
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
		"<nil>":               func(_ *testing.T, _ *Manager, r *request) { r.Prepare, r.Id = true, nil },
		"other data":          func(_ *testing.T, _ *Manager, r *request) { r.Id = id.New().Bytes() },
		"a third name":        func(_ *testing.T, _ *Manager, r *request) { r.KeepAs = "db" },
		"name for the former": func(_ *testing.T, _ *Manager, r *request) { r.KeepAs = "restored" },
		"want an id":          func(_ *testing.T, _ *Manager, r *request) { r.Id = nil },
		"db has other data":   func(_ *testing.T, _ *Manager, r *request) { r.Source = "db" },
		"a path":              func(_ *testing.T, _ *Manager, r *request) { r.KeepAs = "a/b" },
		"no such file":        func(_ *testing.T, _ *Manager, r *request) { r.Source = "none" },
		"another volume has":  func(t *testing.T, m *Manager, _ *request) { must(t, m.create("before", record{})) },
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

func TestARenameToTheSameNameOnlyMarksTheData(t *testing.T) {
	t.Parallel()
	m, req := toRename(t)
	req.Name, req.Origin = "restored", testOrigin("a")
	for _, prepare := range []bool{true, false, false} {
		req.Prepare = prepare
		before := described(t, m, "restored").GetCopy()
		if resp, err := m.Rename(t.Context(), req); err != nil || resp.GetKept() {
			t.Fatalf("got %v, %v; want no kept data", resp, err)
		}
		if v := described(t, m, "restored"); bytes.Equal(v.GetCopy(), before) != prepare || (v.GetOrigin() == nil) != prepare {
			t.Errorf("prepare %t: got %v, want the mark and the origin only after the real request", prepare, v)
		}
	}
	if !exists(m.path("restored", dataDir, "restored")) || exists(m.path("before")) {
		t.Error("the data was renamed")
	}
	if _, err := m.Remove(t.Context(), &dispatchv1.RemoveVolumeRequest{Name: "restored"}); !strings.Contains(fmt.Sprint(err), "in the meantime") {
		t.Errorf("a removal from before the choice: got %v, want a refusal", err)
	}
}

// A move leaves its old copy if the node is silent. That copy has the id of the moved data, and can meet it on one node.
func TestARenameTellsTwoCopiesWithOneIDApart(t *testing.T) {
	t.Parallel()
	for name, earlier := range map[string]func(*Manager) error{
		"nothing":            func(*Manager) error { return nil },
		"one of two renames": func(m *Manager) error { return m.keepAs("db", "before") },
	} {
		m, req := toRename(t)
		r, err := m.read("restored")
		must(t, errors.Join(err, m.write("db", r), earlier(m)))
		for range 2 {
			if resp, err := m.Rename(t.Context(), req); err != nil || !resp.GetKept() {
				t.Fatalf("%s: got %v, %v; want kept data", name, resp, err)
			}
			if !exists(m.path("db", dataDir, "restored")) || !exists(m.path("before", dataDir, "db")) {
				t.Errorf("%s: the source lacks the name, or the other copy is lost", name)
			}
		}
	}
}

func TestLostDataGetsNoName(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"db", "restored"} {
		for _, prepare := range []bool{true, false} {
			m, req := toRename(t)
			req.Name, req.Prepare = name, prepare
			must(t, os.RemoveAll(m.path("restored", dataDir)))
			if _, err := m.Rename(t.Context(), req); !strings.Contains(fmt.Sprint(err), "volume restored has lost its data") || !exists(m.path("db", dataDir, "db")) {
				t.Errorf("as %s, prepare %t: got %v, want a refusal that leaves the volume db alone", name, prepare, err)
			}
		}
	}
}
