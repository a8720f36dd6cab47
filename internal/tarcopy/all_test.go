package tarcopy

import (
	"archive/tar"
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/testenv"
)

func TestACopyOfEverythingIsEqual(t *testing.T) {
	t.Parallel()
	testenv.Need(t, testenv.Root)
	from, to := makeTree(t, map[string]string{"data/table": "rows", "data/sub/x": "x", "data/empty/": "", "data/link": "-> table"}), t.TempDir()
	at, table := time.Unix(1e9, 123456789), filepath.Join(from, "data/table")
	err := errors.Join(
		os.Link(table, filepath.Join(from, "data/sub/other")),
		os.Chown(table, 70, 71), os.Chmod(table, 0o640|fs.ModeSetgid),
		os.Chown(filepath.Join(from, "data"), 70, 70), os.Chmod(filepath.Join(from, "data"), 0o700),
		os.Chtimes(table, at, at), unix.UtimesNanoAt(unix.AT_FDCWD, filepath.Join(from, "data/link"), new(timesOf(&tar.Header{ModTime: at}))[:], unix.AT_SYMLINK_NOFOLLOW), os.Chtimes(filepath.Join(from, "data/sub"), at, at))
	if err != nil {
		t.Fatal(err)
	}
	attributes := true
	if err := unix.Setxattr(table, "trusted.origin", []byte("a\x00b"), 0); errors.Is(err, unix.ENOTSUP) || errors.Is(err, unix.EPERM) {
		attributes = false
	} else if err != nil {
		t.Fatal(err)
	}
	var first, second bytes.Buffer
	if err := openRoot(t, from).ArchiveAll(&first, "data"); err != nil {
		t.Fatal(err)
	}
	if err := openRoot(t, to).ExtractAll(bytes.NewReader(first.Bytes()), "data"); err != nil {
		t.Fatal(err)
	}
	if err := openRoot(t, to).ArchiveAll(&second, "data"); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(first.Bytes(), second.Bytes()) {
		t.Errorf("the archives of the original and of the copy differ: %v and %v", list(t, from), list(t, to))
	}
	var s, other unix.Stat_t
	if err := errors.Join(unix.Stat(filepath.Join(to, "data/table"), &s), unix.Stat(filepath.Join(to, "data/sub/other"), &other)); err != nil {
		t.Fatal(err)
	}
	if s.Ino != other.Ino || s.Uid != 70 || s.Gid != 71 || s.Mode&0o7777 != 0o2640 || s.Mtim.Nano() != at.UnixNano() {
		t.Errorf("copy %+v and %+v, want one file with owner, mode and time of the original", s, other)
	}
	value := make([]byte, 10)
	if n, err := unix.Getxattr(filepath.Join(to, "data/table"), "trusted.origin", value); attributes && (err != nil || string(value[:n]) != "a\x00b") {
		t.Errorf("extended attribute %q, %v", value[:max(n, 0)], err)
	}
}

func TestACopyOfEverythingRefusesPipes(t *testing.T) {
	t.Parallel()
	from := makeTree(t, map[string]string{"data/x": "x"})
	if err := unix.Mkfifo(filepath.Join(from, "data/pipe"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := openRoot(t, from).ArchiveAll(&bytes.Buffer{}, "data"); err == nil || !strings.Contains(err.Error(), "data/pipe is a device or a pipe") {
		t.Errorf("archive with a pipe: %v", err)
	}
}
