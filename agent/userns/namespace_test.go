package userns

import (
	"errors"
	"path/filepath"
	"runtime"
	"testing"
	"unsafe"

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

func TestTheProbeNamesAKernelWithoutMapping(t *testing.T) {
	testenv.Need(t, testenv.Root)
	runtime.LockOSThread() // for ever: the thread ends with the test, and its filter with it
	withoutMountSetattr := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_MOUNT_SETATTR, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(withoutMountSetattr)), Filter: &withoutMountSetattr[0]}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program))); errno != 0 {
		t.Fatal(errno)
	}
	if err := Probe(DefaultPool, t.TempDir()); !errors.Is(err, ErrOldKernel) {
		t.Errorf("got %v, want %v", err, ErrOldKernel)
	}
}
