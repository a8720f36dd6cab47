package tarcopy

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// makeTree creates a directory with files, as "name": "content", "name/": "" or "name": "-> target".
func makeTree(t *testing.T, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		at := filepath.Join(root, name)
		err := os.MkdirAll(filepath.Dir(at), 0o755)
		if target, is := strings.CutPrefix(text, "-> "); is {
			err = errors.Join(err, os.Symlink(target, at))
		} else if strings.HasSuffix(name, "/") {
			err = errors.Join(err, os.MkdirAll(at, 0o755))
		} else {
			err = errors.Join(err, os.WriteFile(at, []byte(text), 0o640))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return root
}

// list returns the files below dir in the form of makeTree, without directories that have files.
func list(t *testing.T, dir string) []string {
	t.Helper()
	var found []string
	err := filepath.WalkDir(dir, func(at string, d fs.DirEntry, err error) error {
		name, _ := filepath.Rel(dir, at)
		switch {
		case err != nil:
			return err
		case d.Type() == fs.ModeSymlink:
			target, err := os.Readlink(at)
			found = append(found, name+" -> "+target)
			return err
		case d.IsDir():
			if children, err := os.ReadDir(at); len(children) > 0 || err != nil || name == "." {
				return err
			}
			found = append(found, name+"/")
			return nil
		}
		text, err := os.ReadFile(at)
		found = append(found, name+"="+string(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func openRoot(t *testing.T, dir string) *Tree {
	t.Helper()
	tree, err := OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tree.Close() })
	return tree
}

// transfer copies a path of one root directory to a path of another one.
func transfer(t *testing.T, from, source, to, target string, follow bool) error {
	t.Helper()
	var archive bytes.Buffer
	var what Source
	if err := openRoot(t, from).Archive(&archive, source, follow, func(s Source) error { what = s; return nil }); err != nil {
		return err
	}
	return openRoot(t, to).Extract(&archive, target, &what, false)
}

// A transferFunc is transfer, transferPortably or transferInChildren.
type transferFunc func(t *testing.T, from, source, to, target string, follow bool) error

func transferPortably(_ *testing.T, from, source, to, target string, follow bool) error {
	if source == "/" {
		source = "." // from is no root directory here
	}
	var archive bytes.Buffer
	var what Source
	if err := (Portable{}).Archive(&archive, from+"/"+source, follow, func(s Source) error { what = s; return nil }); err != nil {
		return err
	}
	if err := (Portable{}).Extract(&archive, to+"/"+target, &what, false); err != nil {
		return errors.New(strings.ReplaceAll(err.Error(), to+"/", ""))
	}
	return nil
}

// eachWay runs a test with a Tree, with Portable and with a Child.
func eachWay(t *testing.T, test func(*testing.T, transferFunc)) {
	t.Parallel()
	t.Run("tree", func(t *testing.T) { test(t, transfer) })
	t.Run("portable", func(t *testing.T) { test(t, transferPortably) })
	t.Run("child", func(t *testing.T) { test(t, transferInChildren) })
}

func TestCopyFollowsTheRulesOfDocker(t *testing.T) { eachWay(t, testRules) }

func testRules(t *testing.T, transfer transferFunc) {
	source := map[string]string{"conf/a": "1", "conf/sub/b": "2", "conf/empty/": "", "file": "3", "link": "-> file", "dirlink": "-> conf"}
	for _, tt := range []struct {
		from, to string
		follow   bool
		want     string // the new files, or the error
	}{
		{"file", "new", false, "new=3"},
		{"/file", "/dir/new", false, "dir/new=3"},
		{"file", "dir", false, "dir/file=3"},
		{"file", "dir/", false, "dir/file=3"},
		{"file", "old", false, "old=3"},
		{"file", "tolink", false, "old=3"},
		{"file", "new/", false, "error: directory new/ does not exist"},
		{"file", "old/", false, "error: old/ is not a directory"},
		{"file", "none/new", false, "error: no such file or directory"},
		{"file/", "new", false, "error: not a directory"},
		{"none", "new", false, "error: no such file or directory"},
		{"conf", "new", false, "new/a=1 new/empty/ new/sub/b=2"},
		{"conf", "dir", false, "dir/conf/a=1 dir/conf/empty/ dir/conf/sub/b=2"},
		{"conf/", "dir", false, "dir/conf/a=1 dir/conf/empty/ dir/conf/sub/b=2"},
		{"conf/.", "dir", false, "dir/a=1 dir/empty/ dir/sub/b=2"},
		{"conf/.", "new", false, "new/a=1 new/empty/ new/sub/b=2"},
		{"conf", "old", false, "error: cannot copy a directory to the file old"},
		{"link", "new", false, "new -> file"},
		{"link", "new", true, "new=3"},
		{"dirlink", "new", false, "new -> conf"},
		{"dirlink/.", "dir", false, "dir/a=1 dir/empty/ dir/sub/b=2"},
		{"/", "dir", false, "dir/conf/a=1 dir/conf/empty/ dir/conf/sub/b=2 dir/dirlink -> conf dir/file=3 dir/link -> file"},
	} {
		from, to := makeTree(t, source), makeTree(t, map[string]string{"dir/x": "x", "old": "old", "tolink": "-> old"})
		before := list(t, to)
		if err := transfer(t, from, tt.from, to, tt.to, tt.follow); err != nil {
			if want, failed := strings.CutPrefix(tt.want, "error: "); !failed || !strings.Contains(err.Error(), want) {
				t.Errorf("cp %s %s: %v, want %s", tt.from, tt.to, err, tt.want)
			}
			continue
		}
		added := slices.DeleteFunc(list(t, to), func(name string) bool { return slices.Contains(before, name) })
		if got := strings.Join(added, " "); got != tt.want {
			t.Errorf("cp %s %s: got %s, want %s", tt.from, tt.to, got, tt.want)
		}
	}
}

// TestLinksInAContainerDoNotLeadToTheHost reads and writes through links that would lead to the host.
func TestLinksInAContainerDoNotLeadToTheHost(t *testing.T) {
	t.Parallel()
	host := makeTree(t, map[string]string{"secret": "host"})
	root := makeTree(t, map[string]string{
		"absolute": "-> " + host, "up": "-> ../../../../../../.." + host, "proc": "-> /proc/self/root" + host, host[1:] + "/secret": "container",
	})
	out := t.TempDir()
	for _, link := range []string{"absolute", "up"} {
		if err := transfer(t, root, link+"/secret", out, link, true); err != nil {
			t.Errorf("read through %s: %v", link, err)
		}
		if err := transfer(t, out, link, root, link+"/new", false); err != nil {
			t.Errorf("write through %s: %v", link, err)
		}
	}
	if err := transfer(t, root, "proc/secret", out, "proc", true); err == nil {
		t.Error("a link through /proc was followed")
	}
	if got := strings.Join(list(t, out), " "); got != "absolute=container up=container" {
		t.Errorf("read %s, want the files of the container", got)
	}
	if got := list(t, host); len(got) != 1 {
		t.Errorf("the host has %v, want no new file", got)
	}
}

// TestAHostileArchiveWritesOnlyBelowTheDestination extracts what a compromised node could send.
func TestAHostileArchiveWritesOnlyBelowTheDestination(t *testing.T) {
	t.Parallel()
	t.Run("tree", func(t *testing.T) { testHostileArchives(t, openRoot(t, "/").Extract) })
	t.Run("portable", func(t *testing.T) { testHostileArchives(t, Portable{}.Extract) })
}

func testHostileArchives(t *testing.T, extract func(io.Reader, string, *Source, bool) error) {
	for name, entries := range map[string][]tar.Header{
		"dots":      {{Name: "x/../../../evil", Typeflag: tar.TypeReg}},
		"absolute":  {{Name: "/evil", Typeflag: tar.TypeReg}},
		"link":      {{Name: "x/", Typeflag: tar.TypeDir}, {Name: "x/out", Typeflag: tar.TypeSymlink, Linkname: "OUTSIDE"}, {Name: "x/out/evil", Typeflag: tar.TypeReg}},
		"neighbour": {{Name: "x/", Typeflag: tar.TypeDir}, {Name: "x/out", Typeflag: tar.TypeSymlink, Linkname: ".."}, {Name: "x/out/evil", Typeflag: tar.TypeReg}},
		"dirlink":   {{Name: "x", Typeflag: tar.TypeSymlink, Linkname: "../.."}, {Name: "x/evil", Typeflag: tar.TypeReg}},
		"hardlink":  {{Name: "x/out", Typeflag: tar.TypeSymlink, Linkname: "OUTSIDE/file"}, {Name: "x/evil", Typeflag: tar.TypeLink, Linkname: "x/out"}},
		"device":    {{Name: "x/evil", Typeflag: tar.TypeChar, Devmajor: 1, Devminor: 3}},
	} {
		parent := makeTree(t, map[string]string{"dst/": "", "file": "mine"})
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		directory := name != "dirlink"
		if directory { // the first entry has to be what was copied
			entries = slices.Insert(entries, 0, tar.Header{Name: "x/", Typeflag: tar.TypeDir})
		}
		for _, h := range entries {
			h.Linkname, h.Mode = strings.ReplaceAll(h.Linkname, "OUTSIDE", parent), 0o4755
			if err := w.WriteHeader(&h); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		err := extract(&archive, filepath.Join(parent, "dst"), &Source{Name: "x", Directory: directory}, false)
		outside := slices.DeleteFunc(list(t, parent), func(name string) bool { return name == "dst/" || strings.HasPrefix(name, "dst/x") })
		if !slices.Equal(outside, []string{"file=mine"}) {
			t.Errorf("%s: files outside of the destination: %v (%v)", name, outside, err)
		}
		if name == "device" {
			if _, err := os.Lstat(filepath.Join(parent, "dst/x/evil")); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("a device was created: %v", err)
			}
		}
	}
}

// TestASecondCopyDoesNotFollowLinksOfTheFirst copies a link, and then a directory with its name.
func TestASecondCopyDoesNotFollowLinksOfTheFirst(t *testing.T) { eachWay(t, testSecondCopy) }

func testSecondCopy(t *testing.T, transfer transferFunc) {
	first, second := makeTree(t, map[string]string{"data/l": "-> ../.ssh"}), makeTree(t, map[string]string{"data/l/authorized_keys": "evil"})
	for _, home := range []string{"", "home/"} {
		to := makeTree(t, map[string]string{home + ".ssh/known_hosts": "mine"})
		if err := transfer(t, first, "data", to, home+".", false); err != nil {
			t.Fatal(err)
		}
		if err := transfer(t, second, "data", to, home+".", false); err == nil {
			t.Errorf("copy to /%s: a directory replaced a link", home)
		}
		if got, want := strings.Join(list(t, to), " "), home+".ssh/known_hosts=mine "+home+"data/l -> ../.ssh"; got != want {
			t.Errorf("copy to /%s: got %s, want %s", home, got, want)
		}
	}
}

// TestAnotherArchiveIsRefused extracts archives that do not begin with what was copied.
func TestAnotherArchiveIsRefused(t *testing.T) {
	t.Parallel()
	for _, source := range []Source{{Name: "other"}, {Name: "file", Directory: true}} {
		from, to := makeTree(t, map[string]string{"file": "x"}), t.TempDir()
		var archive bytes.Buffer
		if err := openRoot(t, from).Archive(&archive, "file", false, func(Source) error { return nil }); err != nil {
			t.Fatal(err)
		}
		err := openRoot(t, to).Extract(&archive, "/", &source, false)
		if got := list(t, to); err == nil || !strings.Contains(err.Error(), `begins with "file"`) || len(got) != 0 {
			t.Errorf("extract a file as %+v: %v, files %v; want an error", source, err, got)
		}
	}
}

func TestCopyKeepsModeAndTimeAndOmitsSpecialFiles(t *testing.T) { eachWay(t, testAttributes) }

func testAttributes(t *testing.T, transfer transferFunc) {
	from, to := makeTree(t, map[string]string{"dir/program": "x", "dir/sub/y": "y"}), t.TempDir()
	t.Cleanup(func() { // only root can remove the files of a read-only directory
		os.Chmod(filepath.Join(from, "dir/sub"), 0o700)
		os.Chmod(filepath.Join(to, "copy/sub"), 0o700)
	})
	at := unix.NsecToTimeval(1e18)
	err := errors.Join(
		unix.Mkfifo(filepath.Join(from, "dir/pipe"), 0o600),
		os.Chmod(filepath.Join(from, "dir/program"), 0o755|fs.ModeSetuid),
		os.Chmod(filepath.Join(from, "dir/sub"), 0o500),
		unix.Utimes(filepath.Join(from, "dir/program"), []unix.Timeval{at, at}))
	if err != nil {
		t.Fatal(err)
	}
	if err := transfer(t, from, "dir", to, "copy", false); err != nil {
		t.Fatal(err)
	}
	program, err := os.Stat(filepath.Join(to, "copy/program"))
	if err != nil || program.Mode() != 0o755 || program.ModTime().UnixNano() != 1e18 {
		t.Errorf("program %v, %v; want its mode without setuid, and its time", program, err)
	}
	sub, err := os.Stat(filepath.Join(to, "copy/sub"))
	if err != nil || sub.Mode().Perm() != 0o500 {
		t.Errorf("directory %v, %v; want its mode", sub, err)
	}
	if got := strings.Join(list(t, to), " "); got != "copy/program=x copy/sub/y=y" {
		t.Errorf("copied %s, want no pipe", got)
	}
	if err := transfer(t, from, "dir/pipe", to, "pipe", false); err == nil || !strings.Contains(err.Error(), "is a device, a pipe or a socket") {
		t.Errorf("copy of a pipe: %v", err)
	}
}

func TestAFileOfTheKernelIsNotCopied(t *testing.T) {
	t.Parallel()
	if err := transfer(t, "/", "/proc/self/status", t.TempDir(), "status", false); err == nil {
		t.Error("a file of the kernel was copied")
	}
}

func TestTheOtherNamesOfAReplacedFileKeepTheOldContent(t *testing.T) { eachWay(t, testOtherNames) }

func testOtherNames(t *testing.T, transfer transferFunc) {
	from, to := makeTree(t, map[string]string{"a": "new"}), makeTree(t, map[string]string{"a": "a longer old text"})
	if err := os.Link(filepath.Join(to, "a"), filepath.Join(to, "b")); err != nil {
		t.Fatal(err)
	}
	if err := transfer(t, from, "a", to, "a", false); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(list(t, to), " "); got != "a=new b=a longer old text" {
		t.Errorf("got %s, want the new content only in a", got)
	}
}

// TestNestedDirectoriesAreLimited makes directories one in the other, as a hostile container could
// without end.
func TestNestedDirectoriesAreLimited(t *testing.T) {
	t.Parallel()
	const long = 250
	for depth, fits := range map[int]bool{unix.PathMax / (long + 1): true, unix.PathMax/(long+1) + 1: false} {
		root := t.TempDir()
		parent, err := os.OpenRoot(root)
		if err != nil {
			t.Fatal(err)
		}
		for range depth {
			name := strings.Repeat("d", long)
			if err := parent.Mkdir(name, 0o755); err != nil {
				t.Fatal(err)
			}
			child, err := parent.OpenRoot(name)
			if err := errors.Join(err, parent.Close()); err != nil {
				t.Fatal(err)
			}
			parent = child
		}
		if err := parent.Close(); err != nil {
			t.Fatal(err)
		}
		err = openRoot(t, root).Archive(io.Discard, "/", false, func(Source) error { return nil })
		if fits && err != nil || !fits && (err == nil || !strings.Contains(err.Error(), "the path has")) {
			t.Errorf("archive of %d nested directories: %v", depth, err)
		}
	}
}

func TestNamesThatWindowsWouldChangeAreInvalid(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{`..\x`: true, "C:x": true, "a:stream": true, ".. ": true, "a.": true, "a?": true, ".env": false, "a b.txt": false} {
		if got := isInvalidOnWindows(name); got != want {
			t.Errorf("isInvalidOnWindows(%q) = %v, want %v", name, got, want)
		}
	}
}
