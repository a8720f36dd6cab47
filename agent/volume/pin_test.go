package volume

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestAPinnedVolumeStartsOnlyWithItsData(t *testing.T) {
	t.Parallel()
	x, other := id.New(), id.New()
	for _, tt := range []struct {
		name   string
		before func(m *Manager) error // what the node has
		used   bool
		want   string // "": the task starts
	}{
		{name: "the first task creates the volume"},
		{name: "the data is missing", used: true, want: "its data is missing on this node"},
		{name: "the data is there", before: pinTo(x), used: true},
		{name: "the node has other data", before: pinTo(other), want: "data of an earlier volume db"},
		{name: "a volume without a pin becomes the pinned one", before: pinTo(id.ID{})},
		{name: "a directory without the id is not the data", before: pinTo(id.ID{}), used: true, want: "its data is missing on this node"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			m := New(t.TempDir())
			if tt.before != nil {
				must(t, tt.before(m))
			}
			m = New(m.dir)
			_, err := m.Attach(t.Context(), id.New(), exec.Volume{Name: "db", Pin: &exec.Pin{ID: x, Used: tt.used}})
			if strings.Contains(tt.want, "missing") && len(m.Changed()) == 0 {
				t.Error("the managers do not learn that the data is missing")
			}
			if (err == nil) != (tt.want == "") || err != nil && (!errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), tt.want)) {
				t.Errorf("error %v, want %q", err, tt.want)
			}
			if found, err := m.Pinned(); tt.want == "" && found["db"] != x {
				t.Errorf("the node reports %v, %v, want the volume with the id %s", found, err, x)
			}
		})
	}
}

// pinTo returns a function that creates the volume db with this id beside its data.
func pinTo(x id.ID) func(m *Manager) error {
	return func(m *Manager) error {
		v := exec.Volume{Name: "db"}
		if !x.IsZero() {
			v.Pin = &exec.Pin{ID: x}
		}
		_, err := m.Attach(context.Background(), id.New(), v)
		return err
	}
}

func TestAVolumeInUseIsNotRemoved(t *testing.T) {
	t.Parallel()
	m, task, _, data := attached(t)
	must(t, os.WriteFile(filepath.Join(data, "table"), make([]byte, 100_000), 0o600))
	list, err := m.List(t.Context(), &dispatchv1.ListVolumesRequest{Sizes: true})
	must(t, err)
	if v := list.GetVolumes(); len(v) != 1 || v[0].GetName() != "db" || v[0].GetSize() < 100_000 || len(v[0].GetTasks()) != 1 {
		t.Errorf("volumes %v, want db with its size and its task", v)
	}
	if _, err := m.Remove(t.Context(), &dispatchv1.RemoveVolumeRequest{Name: "db"}); err == nil || !exists(data) {
		t.Errorf("the removal of a volume in use: %v, the data exists: %v", err, exists(data))
	}
	_, err = m.Remove(t.Context(), &dispatchv1.RemoveVolumeRequest{Name: "db", Ended: [][]byte{task.Bytes()}})
	if err != nil || exists(filepath.Join(m.dir, "db")) {
		t.Errorf("the removal after the task has ended: %v", err)
	}
	must(t, m.Detach(t.Context(), task)) // the container of the task is removed later
}

// TestAnInterruptedDeletionLeavesNothing: the daemon was killed while it deleted the files of a volume.
func TestAnInterruptedDeletionLeavesNothing(t *testing.T) {
	t.Parallel()
	m := New(t.TempDir())
	rest := filepath.Join(m.dir, deletedPrefix+"1", dataDir)
	must(t, os.MkdirAll(rest, 0o700))
	must(t, os.WriteFile(filepath.Join(rest, "half"), nil, 0o600))
	must(t, pinTo(id.New())(m))
	list, err := m.List(t.Context(), &dispatchv1.ListVolumesRequest{})
	if err != nil || len(list.GetVolumes()) != 1 {
		t.Errorf("volumes %v, %v, want only db", list.GetVolumes(), err)
	}
	ended, err := m.users("db")
	must(t, err)
	req := &dispatchv1.RemoveVolumeRequest{Name: "db"}
	for _, task := range ended {
		req.Ended = append(req.Ended, task.Bytes())
	}
	if _, err := m.Remove(t.Context(), req); err != nil || exists(rest) {
		t.Errorf("the next deletion: %v, the rest of the former one exists: %v", err, exists(rest))
	}
}

// TestTheStartCompletesAnInterruptedDeletion: otherwise the rest of the last deleted volume takes space that no command shows.
func TestTheStartCompletesAnInterruptedDeletion(t *testing.T) {
	t.Parallel()
	m := New(t.TempDir())
	rest := m.path(deletedPrefix + "1")
	must(t, os.MkdirAll(filepath.Join(rest, dataDir), 0o700))
	ctx, stop := context.WithCancel(t.Context())
	stop()
	must(t, NewMover(m, nil, 0).Run(ctx))
	if exists(rest) {
		t.Errorf("%s still exists", rest)
	}
}

func TestACreatedVolumeKeepsTheIDOfItsData(t *testing.T) {
	t.Parallel()
	m, x := New(t.TempDir()), id.New()
	for _, asked := range []id.ID{{}, x, id.New()} {
		resp, err := m.Create(t.Context(), &dispatchv1.CreateVolumeRequest{Name: "db", Id: asked.Bytes(), Options: map[string]string{"type": "none", "device": "/srv", "o": "bind,password=hunter2"}})
		must(t, err)
		want := x.Bytes()
		if asked.IsZero() {
			want = nil
		}
		if got := resp.GetVolume(); string(got.GetId()) != string(want) || strings.Contains(got.String(), "hunter2") {
			t.Errorf("created with id %s: %v, want the id %x and no password", asked, got, want)
		}
	}
}
