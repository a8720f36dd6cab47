package csi_test

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/csi"
	"github.com/skep-project/skep/internal/testenv"
)

func TestAFUSEMountWithoutItsProcessIsDeadAndCanBeUnmounted(t *testing.T) {
	t.Parallel()
	testenv.Need(t, testenv.Root)
	device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		testenv.Lacks(t, "FUSE: %v", err)
	}
	dir, mounts := t.TempDir(), csi.HostMounts{}
	if err := errors.Join(unix.Mount("test", dir, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", device.Fd())), device.Close()); err != nil {
		t.Fatal(err)
	}
	defer unix.Unmount(dir, unix.MNT_DETACH)
	if err := mounts.Probe(dir); !errors.Is(err, csi.ErrDeadMount) {
		t.Errorf("got %v, want %v", err, csi.ErrDeadMount)
	}
	if err := errors.Join(mounts.Unmount(dir), mounts.Probe(dir)); !errors.Is(err, csi.ErrNoMount) {
		t.Errorf("after the unmount: got %v, want %v", err, csi.ErrNoMount)
	}
}
