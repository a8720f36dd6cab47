package tarcopy

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/testenv"
)

// archiveOf returns an archive with the file "a".
func archiveOf(t *testing.T, content string) *bytes.Buffer {
	t.Helper()
	var archive bytes.Buffer
	if err := writeArchive(&archive, func(w *tar.Writer) error {
		return writeEntry(w, &tar.Header{Name: "a", Mode: 0o644, Size: int64(len(content))}, strings.NewReader(content))
	}); err != nil {
		t.Fatal(err)
	}
	return &archive
}

func TestAFileChangesOnlyIfAllOfItArrives(t *testing.T) {
	t.Parallel()
	for way, extract := range map[string]func(from io.Reader, dir string) error{
		"tree": func(from io.Reader, dir string) error {
			return openRoot(t, dir).Extract(from, "a", &Source{Name: "a"}, false)
		},
		"archive": func(from io.Reader, dir string) error { return openRoot(t, dir).Extract(from, "/", nil, false) },
		"portable": func(from io.Reader, dir string) error {
			return Portable{}.Extract(from, dir, &Source{Name: "a"}, false)
		},
	} {
		for _, size := range []int{2000, maxInMemory + 1} {
			content := strings.Repeat("new text.", size)[:size]
			for _, before := range []map[string]string{nil, {"a": "short"}, {"a": strings.Repeat("o", 2*size)}, {"b": "other", "a": "-> b"}} {
				dir := makeTree(t, before)
				want := strings.Join(list(t, dir), " ")
				err := extract(io.LimitReader(archiveOf(t, content), 1000), dir)
				if got := strings.Join(list(t, dir), " "); !errors.Is(err, io.ErrUnexpectedEOF) || got != want {
					t.Errorf("%s, a part of %d bytes: %v and %.50q, want an error and %.50q", way, size, err, got, want)
				}
				err = extract(archiveOf(t, content), dir)
				if got := list(t, dir); err != nil || len(got) != max(len(before), 1) || !strings.Contains(strings.Join(got, " ")+" ", "="+content+" ") {
					t.Errorf("%s, %d bytes over %.50q: %v and %.50q", way, size, want, err, got)
				}
			}
		}
	}
}

func TestAFullDiskKeepsTheOldContentOfAMountedFile(t *testing.T) {
	t.Parallel()
	testenv.Need(t, testenv.Root)
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=3m"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	tree := openRoot(t, dir)
	if err := tree.Extract(archiveOf(t, "old"), "/", nil, false); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount(dir+"/a", dir+"/a", "", unix.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	if err := tree.Extract(archiveOf(t, "a longer text"), "/", nil, false); err != nil || list(t, dir)[0] != "a=a longer text" {
		t.Fatalf("got %v and %q, want the new content", err, list(t, dir))
	}
	if err := tree.Extract(archiveOf(t, "old"), "/", nil, false); err != nil {
		t.Fatal(err)
	}
	for _, size := range []int{4 << 20, 2 << 20} { // the second fits only into the temporary file
		err := tree.Extract(archiveOf(t, strings.Repeat("n", size)), "/", nil, false)
		if got := strings.Join(list(t, dir), " "); !errors.Is(err, unix.ENOSPC) || got != "a=old" {
			t.Errorf("%d bytes: %v and %.50q, want a full disk and the old content", size, err, got)
		}
	}
	if err := errors.Join(os.Truncate(dir+"/a", maxInMemory), os.Symlink("a", dir+"/link")); err != nil {
		t.Fatal(err)
	}
	_ = os.WriteFile(dir+"/filler", make([]byte, 3<<20), 0o600) // until the disk is full
	err := tree.Extract(archiveOf(t, strings.Repeat("n", maxInMemory)), "/", nil, false)
	if got, _ := os.ReadFile(dir + "/a"); !errors.Is(err, unix.ENOSPC) || !bytes.HasPrefix(got, []byte("old")) {
		t.Errorf("a sparse file: %v and %.10q, want a full disk and the old content", err, got)
	}
	// A link gets a new file.
	err = errors.Join(unix.Unmount(dir+"/a", 0), os.Rename(dir+"/a", dir+"/b"), os.Rename(dir+"/link", dir+"/a"), tree.Extract(archiveOf(t, "new"), "/", nil, false))
	if target, _ := os.Readlink(dir + "/a"); !errors.Is(err, unix.ENOSPC) || target != "a" {
		t.Errorf("a link: %v and the target %q, want a full disk and the old link", err, target)
	}
}

// A file that is never written cannot be damaged when the copy is killed.
func TestAReplacedFileIsNeverWrittenAndItsSuccessorHasItsOwner(t *testing.T) {
	t.Parallel()
	testenv.Need(t, testenv.Root)
	for _, to := range []string{"data/v1/a", "link", "current/a-link"} {
		dir := makeTree(t, map[string]string{"data/v1/a": "old", "data/v1/a-link": "-> ../v1/a", "current": "-> data/v1", "link": "-> /current/a-link"})
		old, err := os.Open(dir + "/data/v1/a")
		if err = errors.Join(err, os.Chown(dir+"/data/v1/a", 7, 8)); err != nil {
			t.Fatal(err)
		}
		err = openRoot(t, dir).Extract(archiveOf(t, "new"), to, &Source{Name: "a"}, false)
		before, _ := io.ReadAll(old)
		after, _ := os.ReadFile(dir + "/data/v1/a")
		var s unix.Stat_t
		if err := errors.Join(err, old.Close(), unix.Stat(dir+"/data/v1/a", &s)); err != nil || string(before)+string(after) != "oldnew" || s.Uid != 7 || s.Gid != 8 {
			t.Errorf("%s: %v, %q in the old file and %q in one of %d:%d; want old, and new in one of 7:8", to, err, before, after, s.Uid, s.Gid)
		}
	}
}
