package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/testenv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// image returns a directory as an image could have it.
func image(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "image")
	write := func(name, text string, mode fs.FileMode) {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		must(t, os.Chmod(filepath.Join(dir, name), mode))
	}
	write("conf/main", "port=1", 0o640)
	write("conf/su", "#!", 0o755|fs.ModeSetuid)
	must(t, os.Link(filepath.Join(dir, "conf/main"), filepath.Join(dir, "same")))
	must(t, os.Symlink("/etc/passwd", filepath.Join(dir, "link")))
	must(t, unix.Mkfifo(filepath.Join(dir, "pipe"), 0o622))
	must(t, unix.Lsetxattr(filepath.Join(dir, "conf/main"), "trusted.note", []byte("kept"), 0))
	must(t, os.Chown(filepath.Join(dir, "conf/main"), 70, 71))
	must(t, os.Lchown(filepath.Join(dir, "link"), 72, 73))
	must(t, os.Chown(dir, 999, 998))
	must(t, os.Chmod(dir, 0o700|fs.ModeSticky))
	return dir
}

// list describes each entry below dir, including dir itself: type and mode, owner and text.
func list(t *testing.T, dir string) (out []string) {
	t.Helper()
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		st := info.Sys().(*syscall.Stat_t)
		text := ""
		switch info.Mode().Type() {
		case 0:
			data, err := os.ReadFile(path)
			must(t, err)
			text = string(data)
		case fs.ModeSymlink:
			text, err = os.Readlink(path)
			must(t, err)
		}
		name, _ := filepath.Rel(dir, path)
		out = append(out, fmt.Sprintf("%s %v %d:%d %d %q %v", name, info.Mode(), st.Uid, st.Gid, st.Nlink, text, info.ModTime()))
		return nil
	}))
	return out
}

// attached returns a new volume that a task uses, and its data.
func attached(t *testing.T) (m *Manager, task id.ID, v exec.Volume, data string) {
	t.Helper()
	m, task, v = New(filepath.Join(t.TempDir(), "volumes")), id.New(), exec.Volume{Name: "db", Target: "/data"}
	data, err := m.Attach(t.Context(), task, v)
	must(t, err)
	return m, task, v, data
}

// withoutTimes removes the time of the volume's own directory, which changes when the copy ends.
func withoutTimes(lines []string) []string {
	lines = slices.Clone(lines)
	lines[0], _, _ = strings.Cut(lines[0], `""`)
	return lines
}

func TestAnEmptyVolumeGetsTheContentOfTheImage(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	m, task, v, data := attached(t)
	source := image(t)
	want := withoutTimes(list(t, source))
	must(t, m.Fill(t.Context(), task, v, source))
	if got := withoutTimes(list(t, data)); !slices.Equal(got, want) {
		t.Errorf("the volume has\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	value := make([]byte, 10)
	if n, err := unix.Lgetxattr(filepath.Join(data, "same"), "trusted.note", value); err != nil || string(value[:n]) != "kept" {
		t.Errorf("the attribute of a file is %q, %v", value[:n], err)
	}
}

func TestANewDiskLosesItsLostAndFoundOnlyIfThatIsEmpty(t *testing.T) {
	t.Parallel()
	for dir, stays := range map[string]bool{lostAndFound: false, lostAndFound + "/#12": true} {
		m, task, v, data := attached(t)
		must(t, os.MkdirAll(filepath.Join(data, dir), 0o700))
		must(t, m.Fill(t.Context(), task, v, t.TempDir()))
		if _, err := os.Stat(filepath.Join(data, dir)); (err == nil) != stays {
			t.Errorf("%s: %v; want it to stay: %v", dir, err, stays)
		}
	}
}

func TestAVolumeWithContentGetsNothingFromTheImage(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	m, task, v, data := attached(t)
	must(t, os.WriteFile(filepath.Join(data, "table"), []byte("rows"), 0o600))
	want := list(t, data)
	must(t, m.Fill(t.Context(), task, v, image(t)))
	if got := list(t, data); !slices.Equal(got, want) {
		t.Errorf("the volume has\n%s\nwant it unchanged:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// TestAnInterruptedCopyIsCompletedOrRepeated interrupts a copy at each of its steps: it builds the
// state that a crash leaves, and starts again.
func TestAnInterruptedCopyIsCompletedOrRepeated(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	for name, interrupt := range map[string]func(data, source string) error{
		"while copying": func(data, _ string) error {
			return errors.Join(os.MkdirAll(filepath.Join(data, copyingDir, "conf"), 0o700), os.WriteFile(filepath.Join(data, copyingDir, "half"), []byte("x"), 0o600))
		},
		"before the first entry was moved": func(data, source string) error {
			root, err := os.OpenRoot(data)
			return errors.Join(err, copyComplete(t.Context(), root, source), root.Close())
		},
		"after an entry was moved": func(data, source string) error {
			root, err := os.OpenRoot(data)
			return errors.Join(err, copyComplete(t.Context(), root, source), root.Rename(copiedDir+"/conf", "conf"), root.Close())
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m, task, v, data := attached(t)
			source := image(t)
			must(t, interrupt(data, source))
			must(t, New(m.dir).Fill(t.Context(), task, v, source))
			if got, want := withoutTimes(list(t, data)), withoutTimes(list(t, source)); !slices.Equal(got, want) {
				t.Errorf("the volume has\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
			}
		})
	}
}

func TestACopyThatFillsTheDiskIsDeleted(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	m, task, v, data := attached(t)
	source := image(t)
	must(t, os.WriteFile(filepath.Join(source, "blob"), make([]byte, 1<<20), 0o600))
	must(t, unix.Mount("tmpfs", data, "tmpfs", 0, "size=256k"))
	t.Cleanup(func() { must(t, unix.Unmount(data, unix.MNT_DETACH)) })
	if err := m.Fill(t.Context(), task, v, source); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("copy to a full disk: %v", err)
	}
	if left, err := os.ReadDir(data); err != nil || len(left) > 0 {
		t.Errorf("the volume has %v, %v; want nothing", left, err)
	}
}

// TestACopyFollowsNoLinkOutOfTheVolume plants links that a container with the same volume can create.
func TestACopyFollowsNoLinkOutOfTheVolume(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	for _, planted := range []string{copyingDir, copiedDir} {
		m, task, v, data := attached(t)
		host := filepath.Join(t.TempDir(), "host")
		must(t, os.Mkdir(host, 0o700))
		must(t, os.WriteFile(filepath.Join(host, "shadow"), []byte("root"), 0o600))
		want := list(t, host)
		must(t, os.Symlink(host, filepath.Join(data, planted)))
		err := m.Fill(t.Context(), task, v, image(t))
		if got := list(t, host); !slices.Equal(got, want) {
			t.Errorf("with a link at %s (%v), a directory of the host has\n%s\nwant it unchanged", planted, err, strings.Join(got, "\n"))
		}
		if _, err := os.Lstat(filepath.Join(data, "shadow")); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("with a link at %s, the volume has a file of the host: %v", planted, err)
		}
	}
}

func TestTheStartOfATaskDoesNotReadAllNamesOfItsVolume(t *testing.T) { // not parallel, because it counts allocations
	data, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer data.Close()
	const files = 500
	for i := range files {
		if err := data.WriteFile(fmt.Sprint("file", i), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if n := testing.AllocsPerRun(1, func() { err = fill(t.Context(), data, "unused") }); err != nil || n > files/5 {
		t.Errorf("%v allocations for %d files, %v; want a few", n, files, err)
	}
}
