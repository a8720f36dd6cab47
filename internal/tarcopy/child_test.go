package tarcopy

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/skep-project/skep/internal/idmap"
	"github.com/skep-project/skep/internal/testenv"
)

// newChild returns a Child for a directory. A pipe stands for its container, which ends with the test or a call of end.
func newChild(t *testing.T, dir string) (c Child, end func()) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(); w.Close() })
	return Child{Tree: openRoot(t, dir), Container: r}, func() { w.Close() }
}

func transferInChildren(t *testing.T, from, source, to, target string, follow bool) error {
	t.Helper()
	var archive bytes.Buffer
	var what Source
	reader, _ := newChild(t, from)
	if err := reader.Archive(t.Context(), &archive, source, follow, func(s Source) error { what = s; return nil }); err != nil {
		return err
	}
	writer, _ := newChild(t, to)
	return writer.Extract(t.Context(), &archive, target, &what, false)
}

func TestAChildKeepsTheKindsOfErrors(t *testing.T) {
	t.Parallel()
	c, _ := newChild(t, t.TempDir())
	if err := c.Archive(t.Context(), io.Discard, "none", false, nil); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v, want fs.ErrNotExist", err)
	}
	for name, archive := range map[string]io.Reader{"no archive": strings.NewReader("text"), "a lost client": iotest.ErrReader(io.ErrUnexpectedEOF)} {
		if err := At(InTheTask, c.Extract(t.Context(), archive, "/", nil, false)); err == nil || !strings.HasPrefix(err.Error(), "read the archive") {
			t.Errorf("%s: %v, want an error of the archive", name, err)
		}
	}
}

// sparseTree returns a directory with the file "large".
func sparseTree(t *testing.T, size int64) string {
	t.Helper()
	dir := makeTree(t, map[string]string{"large": ""})
	if err := os.Truncate(filepath.Join(dir, "large"), size); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestAChildEndsWithItsContainer(t *testing.T) {
	t.Parallel()
	c, end := newChild(t, sparseTree(t, 1<<35))
	if err := c.Archive(t.Context(), io.Discard, "large", false, func(Source) error { end(); return nil }); err == nil || !strings.Contains(err.Error(), "has ended") {
		t.Errorf("got %v, want an error that names the end of the container", err)
	}
}

func TestAChildCopiesInACgroupWithoutFreeProcessIDs(t *testing.T) {
	testenv.Need(t, testenv.Root)
	group, err := os.MkdirTemp("/sys/fs/cgroup/pids", "skep-test-")
	if errors.Is(err, fs.ErrNotExist) { // cgroup v2
		group, err = os.MkdirTemp("/sys/fs/cgroup", "skep-test-")
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.Remove(group) })
	c, _ := newChild(t, sparseTree(t, 16<<20))
	c.Cgroups, c.Tree.IDs = []string{group}, idmap.Map{{Host: 100_000, Size: 10}}
	var archive bytes.Buffer
	err = errors.Join(os.WriteFile(filepath.Join(group, "pids.max"), []byte("1"), 0),
		c.Archive(t.Context(), &archive, "large", false, func(Source) error { return nil }),
		c.Extract(t.Context(), &archive, "/", nil, false))
	if err != nil {
		t.Error(err)
	}
}

// No program can start in a task whose tmpfs has all its memory, not even rm.
func TestAKilledCopyNamesACommandThatNeedsNoMemoryOfTheTask(t *testing.T) {
	t.Parallel()
	if err := childError(-1, ""); !strings.Contains(err.Error(), "ctl service update --force") {
		t.Errorf("got %v, want the command that replaces the task", err)
	}
}

func TestAChildWhoseClientIsLostLeavesNoPartOfAFile(t *testing.T) {
	t.Parallel()
	for _, before := range []map[string]string{nil, {"a": "old"}} {
		dir := makeTree(t, before)
		want := strings.Join(list(t, dir), " ")
		c, _ := newChild(t, dir)
		// The part is larger than a pipe, so the child has begun the file.
		part := io.MultiReader(io.LimitReader(archiveOf(t, strings.Repeat("n", 8<<20)), 4<<20), iotest.ErrReader(io.ErrUnexpectedEOF))
		if err := c.Extract(t.Context(), part, "/", nil, false); err == nil || strings.Join(list(t, dir), " ") != want {
			t.Errorf("got %v and %.50q, want an error and %q", err, list(t, dir), want)
		}
	}
}
