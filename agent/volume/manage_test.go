package volume

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/testenv"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestAVolumeThatAnOperatorHasPreparedIsNotUnused(t *testing.T) {
	t.Parallel()
	for steps, unused := range map[string]bool{"": true, "write": false, "mkfs mount": false} {
		t.Run(steps, func(t *testing.T) {
			t.Parallel()
			h := newDiskHost(t)
			h.do(steps)
			list, err := h.m.List(t.Context(), &dispatchv1.ListVolumesRequest{})
			if err != nil || list.GetVolumes()[0].GetUnused() != unused {
				t.Errorf("volumes %v, %v; want unused to be %v", list, err, unused)
			}
			other := bindTo(t.TempDir())
			if _, err := h.m.open("db", other); errors.Is(err, taskstate.ErrRejected) == unused {
				t.Errorf("options that would hide the directory: %v, want them accepted: %v", err, unused)
			}
		})
	}
}

// mountDisk mounts the disk of h at path, until the end of the test.
func (h *diskHost) mountDisk(path string) {
	h.Helper()
	testenv.Need(h, testenv.Root)
	must(h.T, os.MkdirAll(path, 0o700))
	must(h.T, unix.Mount(h.disk, path, "", unix.MS_BIND, ""))
	dir, err := os.OpenFile(filepath.Dir(path), unix.O_PATH, 0) // a removal can rename it
	must(h.T, err)
	h.Cleanup(func() {
		_ = unix.Unmount(fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), filepath.Base(path)), unix.MNT_DETACH) // fails if the test has unmounted it
		must(h.T, dir.Close())
	})
	must(h.T, os.WriteFile(filepath.Join(h.disk, "table"), nil, 0o600))
}

func TestAVolumeIsRemovedOnlyWithoutTheDisksOfAnOperator(t *testing.T) {
	t.Parallel()
	for _, below := range []string{".", "wal"} {
		t.Run(below, func(t *testing.T) {
			t.Parallel()
			h := newDiskHost(t)
			path, req := filepath.Join(h.data, below), &dispatchv1.RemoveVolumeRequest{Name: "db"}
			h.mountDisk(path)
			_, err := h.m.Remove(t.Context(), req)
			if !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "umount "+path) || !exists(filepath.Join(path, "table")) {
				t.Fatalf("error %v, want a refusal with the command to unmount, and the volume unchanged", err)
			}
			must(t, unix.Unmount(path, 0))
			if _, err := h.m.Remove(t.Context(), req); err != nil || exists(h.data) {
				t.Errorf("without the disk: %v, want the volume to be deleted", err)
			}
		})
	}
}

// TestTheRestOfADeletedVolumeDoesNotEmptyADiskThatIsInUseAgain: an earlier version has left the disk mounted there.
func TestTheRestOfADeletedVolumeDoesNotEmptyADiskThatIsInUseAgain(t *testing.T) {
	t.Parallel()
	h := newDiskHost(t)
	h.mountDisk(h.m.path(deletedPrefix+"old", dataDir))
	h.do("mount start")
	other := id.New()
	_, err := h.m.Attach(t.Context(), other, exec.Volume{Target: "/anonymous"})
	must(t, err)
	if err := h.m.Detach(t.Context(), other); err != nil || !exists(filepath.Join(h.data, "table")) {
		t.Errorf("the end of another task: %v, want no error, and the data of the running database to exist", err)
	}
}
