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
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A diskHost is a node with the pinned volume db, and a disk that an operator can mount at its data.
type diskHost struct {
	*testing.T
	m          *Manager
	pin        exec.Pin
	task       id.ID // the last one
	data, disk string
}

func newDiskHost(t *testing.T) *diskHost {
	t.Helper()
	h := &diskHost{T: t, m: New(t.TempDir()), disk: t.TempDir()}
	h.data = h.m.path("db", dataDir)
	t.Cleanup(func() { _ = unix.Unmount(h.data, unix.MNT_DETACH) }) // fails without a disk
	h.do("create")
	return h
}

func (h *diskHost) start() error {
	h.task = id.New()
	_, err := h.m.Attach(h.Context(), h.task, exec.Volume{Name: "db", Pin: &h.pin})
	return err
}

// create sends the request of "ctl volume create", and returns the id of the data.
func (h *diskHost) create(x []byte) id.ID {
	h.Helper()
	resp, err := h.m.Create(h.Context(), &dispatchv1.CreateVolumeRequest{Name: "db", Id: x})
	must(h.T, err)
	found, err := id.FromBytes(resp.GetVolume().GetId())
	must(h.T, err)
	return found
}

// do performs the steps that the words name.
func (h *diskHost) do(words string) {
	h.Helper()
	table := filepath.Join(h.data, "table")
	steps := map[string]func() error{
		"create":   func() error { h.pin = exec.Pin{ID: h.create(id.New().Bytes()), Used: true}; return nil },
		"recreate": func() error { h.create(nil); return nil },
		"unpin":    func() error { h.pin = exec.Pin{ID: id.New()}; return nil },
		"mount":    func() error { testenv.Need(h, testenv.Root); return unix.Mount(h.disk, h.data, "", unix.MS_BIND, "") },
		"umount":   func() error { return unix.Unmount(h.data, 0) },
		"start":    h.start,
		"end":      func() error { return h.m.Unmount(h.Context(), h.task) },
		"remove":   func() error { return h.m.Detach(h.Context(), h.task) },
		"write":    func() error { return os.WriteFile(table, nil, 0o600) },
		"erase":    func() error { return os.Remove(table) },
		"mkfs":     func() error { return os.Mkdir(filepath.Join(h.disk, "lost+found"), 0o700) },
		"rmdir":    func() error { return os.RemoveAll(h.data) },
		"mkdir":    func() error { return os.Mkdir(h.data, 0o700) },
		"restart":  func() error { h.m = New(h.m.dir); return nil },
	}
	for word := range strings.FieldsSeq(words) {
		if err := steps[word](); err != nil {
			h.Fatalf("%s: %v", word, err)
		}
	}
}

func (h *diskHost) wantListed(want bool) {
	h.Helper()
	if found, err := h.m.Pinned(); err != nil || (found["db"] == h.pin.ID) != want {
		h.Errorf("the node reports %v, %v; want the volume among them: %v", found, err, want)
	}
}

func TestATaskWaitsForTheDataThatEarlierTasksHad(t *testing.T) {
	t.Parallel()
	const unmounted, empty = "is not a mount point any more", "is empty"
	for _, tt := range []struct{ name, before, fault, remedy string }{
		{"the disk is not mounted", "mount start write end remove umount restart", unmounted, "mount"},
		{"the disk is missing after a power failure", "mount start write umount restart end", unmounted, "mount"},
		{"an old copy is below the disk", "write mount start write end umount", unmounted, "mount"},
		{"an empty disk hides the data", "start write end mkfs mount", empty, "umount"},
		{"an empty disk is mounted while a task runs", "write start mount end", empty, "umount"},
		{"the files were taken away", "start write end erase end remove", empty, "write"},
		{"the directory was taken away", "start write end rmdir", "does not exist", "mkdir write"},
		{"a script creates the volume again", "mount start write end umount recreate", unmounted, "mount"},
		{"an operator gives up the data", "mount start write end umount", unmounted, "unpin"},
		{"an operator has copied the data from the disk", "mount start write end umount write", unmounted, "create"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			h := newDiskHost(t)
			h.do(tt.before + " restart")
			err := h.start()
			if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), h.data+" "+tt.fault) || !strings.Contains(err.Error(), "ctl volume unpin db") {
				t.Fatalf("error %v, want a rejection with the path, %q and the way out", err, tt.fault)
			}
			if len(h.m.Changed()) == 0 {
				t.Error("the managers do not learn that the data is missing")
			}
			h.wantListed(false)
			if h.do(tt.remedy); h.pin.Used {
				h.wantListed(true)
			}
			h.do("start end start")
			h.wantListed(true)
		})
	}
}

func TestATaskGetsAVolumeWhoseDataIsNotLost(t *testing.T) {
	t.Parallel()
	for name, steps := range map[string]string{
		"no task has written":                     "mkfs mount start end",
		"the program has emptied it":              "write start erase end",
		"the program empties it and still runs":   "write start erase",
		"the program empties it, the power fails": "write start erase restart remove",
		"the data was copied to a disk":           "start write end mount write",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newDiskHost(t)
			h.do(steps + " start")
			h.wantListed(true)
		})
	}
}

func TestTheNodePutsNoFileIntoTheData(t *testing.T) {
	t.Parallel()
	h := newDiskHost(t)
	h.do("mount start end remove")
	if found, err := os.ReadDir(h.data); err != nil || len(found) > 0 {
		t.Errorf("the volume has %v, %v, want nothing", found, err)
	}
}

func TestAPinnedVolumeInMemoryCanStartEmpty(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	m, v := New(t.TempDir()), exec.Volume{Name: "db", Pin: &exec.Pin{ID: id.New()}, Options: map[string]string{"type": "tmpfs", "device": "tmpfs"}}
	for range 2 {
		task := id.New()
		dir, err := m.Attach(t.Context(), task, v)
		must(t, err)
		must(t, errors.Join(os.WriteFile(filepath.Join(dir, "table"), nil, 0o600), m.Unmount(t.Context(), task), m.Detach(t.Context(), task)))
		v.Pin.Used = true
	}
}

// TestAMoveDoesNotTakeAnEmptyDirectoryForTheData: the pin would leave the node that has the disk.
func TestAMoveDoesNotTakeAnEmptyDirectoryForTheData(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	s := newTestSwarm(t)
	m := newTestMove(t, newTestNode(t, s), newTestNode(t, s))
	must(t, os.Remove(m.from.volumes.path("db", dataDir, "table")))
	if err := m.run(t); err == nil || !strings.Contains(err.Error(), "its data is missing on this node") {
		t.Errorf("the move: %v, want it refused", err)
	}
	m.to.wantNothing(t)
}

func TestTheNewNodeOfAVolumeExpectsItsData(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	s := newTestSwarm(t)
	m := newTestMove(t, newTestNode(t, s), newTestNode(t, s))
	must(t, m.run(t))
	must(t, os.Remove(m.to.volumes.path("db", dataDir, "table")))
	x, err := id.FromBytes(m.send.GetId())
	must(t, err)
	if _, err := m.to.volumes.Attach(t.Context(), id.New(), exec.Volume{Name: "db", Pin: &exec.Pin{ID: x, Used: true}}); !errors.Is(err, taskstate.ErrRejected) {
		t.Errorf("a task without the data: %v, want it rejected", err)
	}
}
