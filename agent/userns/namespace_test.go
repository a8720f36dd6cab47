package userns

import (
	"errors"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/idmap"
	"github.com/skep-project/skep/internal/testenv"
)

var testIDs = idmap.Map{{Host: DefaultPool.First, Size: LowIDs}}

func openNamespace(t *testing.T, path string) int {
	t.Helper()
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(fd) })
	return fd
}

func TestTheUserNamespaceOwnsTheNetwork(t *testing.T) {
	testenv.Need(t, testenv.Root)
	user, network := filepath.Join(t.TempDir(), "user", "a"), filepath.Join(t.TempDir(), "net")
	for range 2 { // as after a crash between the two mounts
		if err := Create(testIDs, user, network); err != nil {
			t.Fatal(err)
		}
	}
	owner, err := unix.IoctlRetInt(openNamespace(t, network), unix.NS_GET_USERNS)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(owner)
	var got, want unix.Stat_t
	if err := errors.Join(unix.Fstat(owner, &got), unix.Stat(user, &want)); err != nil || got.Ino != want.Ino {
		t.Errorf("the network belongs to namespace %d (%v), want %d", got.Ino, err, want.Ino)
	}
	if err := errors.Join(Delete(user), Delete(network), Delete(user)); err != nil {
		t.Error(err)
	}
	if pid, err := unix.Wait4(-1, nil, unix.WNOHANG, nil); !errors.Is(err, unix.ECHILD) {
		t.Errorf("a child process is left: %d, %v", pid, err)
	}
}

// TestTheCreatorOwnsTheNamespace: the kernel counts the inotify instances of a namespace for its owner.
func TestTheCreatorOwnsTheNamespace(t *testing.T) {
	testenv.Need(t, testenv.Root)
	creator := testIDs.Root() + rangeSize - 1
	err := withNamespaces(testIDs, creator, func(dir string) error {
		owner, err := unix.IoctlGetUint32(openNamespace(t, filepath.Join(dir, "user")), unix.NS_GET_OWNER_UID)
		if owner != creator {
			t.Errorf("the namespace belongs to %d, want %d", owner, creator)
		}
		return errors.Join(err, CheckMapping(t.TempDir(), filepath.Join(dir, "user"), true))
	})
	if err != nil {
		t.Error(err)
	}
}

func TestTheProbeNamesAFileSystemWithoutMapping(t *testing.T) {
	testenv.Need(t, testenv.Root)
	if err := Probe(DefaultPool, t.TempDir()); err != nil {
		t.Error(err)
	}
	if err := Probe(DefaultPool, "/proc"); !errors.Is(err, ErrNoMapping) || err.Error() != "/proc: its file system cannot map owners" {
		t.Errorf("got %v for /proc", err)
	}
}
