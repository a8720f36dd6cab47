package containerd_test

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestAMountInASharedDirectoryReachesTheHost: drivers of volumes mount them this way.
func TestAMountInASharedDirectoryReachesTheHost(t *testing.T) {
	th := newTestHost(t)
	dir := t.TempDir()
	th.must(unix.Mount(dir, dir, "", unix.MS_BIND, ""))
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	th.must(unix.Mount("", dir, "", unix.MS_SHARED, ""))
	tmpl := shell("mkdir /shared/x && mount -t tmpfs none /shared/x && echo here > /shared/x/file")
	tmpl.Container.User, tmpl.Container.CapAdd = "0", []string{"SYS_ADMIN"}
	tmpl.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: dir, Target: "/shared", Propagation: "rshared"}}
	if end, got := th.run(tmpl); end.Code != 0 {
		t.Fatalf("exit %d, printed %q", end.Code, got)
	}
	if text, err := os.ReadFile(filepath.Join(dir, "x", "file")); string(text) != "here\n" {
		t.Errorf("the host sees %q, %v; want the file on the container's mount", text, err)
	}
}
