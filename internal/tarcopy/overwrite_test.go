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

func TestAFullDiskKeepsTheOldContent(t *testing.T) {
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
	// A link gets a new file, as a program that runs does.
	err = errors.Join(os.Rename(dir+"/a", dir+"/b"), os.Rename(dir+"/link", dir+"/a"), tree.Extract(archiveOf(t, "new"), "/", nil, false))
	if target, _ := os.Readlink(dir + "/a"); !errors.Is(err, unix.ENOSPC) || target != "a" {
		t.Errorf("a link: %v and the target %q, want a full disk and the old link", err, target)
	}
}
