package containerd_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/mount"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAContainerIsCreatedWithoutTheTemporaryFolderOfTheHost(t *testing.T) {
	th := newTestHost(t)
	gone := filepath.Join(t.TempDir(), "gone")
	th.must(mount.SetTempMountLocation(gone)) // containerd's client reads TMPDIR only when the process starts
	t.Cleanup(func() { th.must(mount.SetTempMountLocation(os.TempDir())) })
	th.must(os.Remove(gone))
	tmpl := shell("id -un; ls /etc")
	tmpl.Container.User, tmpl.Container.Mounts = "app", []*modelv1.Mount{volumeMount("settings", "/etc")}
	if exit, got := th.run(tmpl); exit.Code != 0 || !strings.HasPrefix(got, "app\n") || !strings.Contains(got, "passwd") {
		t.Errorf("got the exit %v and %q, want the user and the files of the image", exit, got)
	}
	if left, err := filepath.Glob(filepath.Join(th.Dir, "agent", "snapshot-*")); err != nil || len(left) > 0 {
		t.Errorf("got the mount points %q, %v; want none", left, err)
	}
}
