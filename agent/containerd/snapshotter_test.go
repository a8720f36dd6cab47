package containerd_test

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/internal/testenv"
)

// mountedDir returns a directory with a new file system. The path is short enough for sockets.
func mountedDir(t *testing.T, kind, options string) string {
	t.Helper()
	testenv.Need(t, testenv.Root)
	dir, err := os.MkdirTemp("", "skep")
	if err == nil {
		err = unix.Mount(kind, dir, kind, 0, options)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(unix.Unmount(dir, unix.MNT_DETACH), os.Remove(dir)); err != nil {
			t.Error(err)
		}
	})
	return dir
}

func TestContainersRunWithTheirImagesOnAnotherOverlayfs(t *testing.T) {
	t.Setenv("TMPDIR", mountedDir(t, "overlay", fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s", t.TempDir(), t.TempDir(), t.TempDir())))
	th := newTestHost(t)
	if err := containerd.TryOverlayOf(th.ctx, th.Supervisor.Address()); !errors.Is(err, containerd.ErrNoOverlay) {
		t.Errorf("the trial returned %v, want that overlayfs does not work", err)
	}
	if _, out := th.run(shell("echo runs")); out != "runs\n" {
		t.Errorf("the container printed %q, want runs", out)
	}
}

func TestContainersGetOverlayfsWhereItWorks(t *testing.T) {
	th := newTestHost(t)
	th.must(containerd.TryOverlayOf(th.ctx, th.Supervisor.Address()))
	if end, out := th.run(shell("grep ' / overlay ' /proc/mounts || { cat /proc/mounts; exit 1; }")); end.Code != 0 {
		t.Errorf("the container has the mounts\n%swant overlayfs as its root", out)
	}
}

func TestAFullDiskDoesNotCountAgainstOverlayfs(t *testing.T) {
	for inodes := 1; inodes < 10; inodes++ { // the trial fails at each of its steps
		dir := mountedDir(t, "tmpfs", fmt.Sprint("nr_inodes=", inodes))
		if err := containerd.TryOverlay(dir); errors.Is(err, containerd.ErrNoOverlay) {
			t.Errorf("with %d inodes: got %v, want no verdict", inodes, err)
		}
		if left, err := os.ReadDir(dir); len(left) > 0 || err != nil {
			t.Errorf("with %d inodes: the trial has left %v (%v), want nothing", inodes, left, err)
		}
	}
}
