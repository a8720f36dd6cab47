package snapshot

import (
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/testenv"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func run(t testing.TB, dir, script string) {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// plainDir returns a directory on the machine's disk, which must have its reserve.
func plainDir(t testing.TB) string {
	d := disk{dir: t.TempDir()}
	if err := d.check(64<<20, 0); err != nil {
		testenv.Lacks(t, "%v", err)
	}
	return d.dir
}

// mounted returns a new file system. For a tmpfs, further options can follow the size.
func mounted(t testing.TB, kind, size string) string {
	testenv.Need(t, testenv.Root)
	images, dir := t.TempDir(), t.TempDir()
	if kind == "tmpfs" {
		must(t, unix.Mount(kind, dir, kind, 0, "size="+size))
	} else {
		testenv.Need(t, testenv.Requirement("mkfs."+kind))
		run(t, images, fmt.Sprintf("truncate -s %s disk; mkfs.%s -q disk; mount -o loop disk %s", size, kind, dir))
	}
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

// A fixture copies a volume. Its clock is ahead, so that all files count as old.
type fixture struct {
	*Copier
	t        testing.TB
	from, to string
	ahead    time.Duration
}

func newFixture(t testing.TB, parent, script string) *fixture {
	dir, err := os.MkdirTemp(parent, "")
	must(t, err)
	f := &fixture{Copier: NewCopier(&HighIDs{}), t: t, from: dir + "/from", to: dir + "/to", ahead: time.Hour}
	f.clock.wall = func() int64 { return time.Now().Add(f.ahead).UnixNano() }
	f.Add(f.from, f.to)
	run(t, dir, "mkdir from to; cd from; "+script)
	return f
}

// approach also waits for the next tick of the file system's clock, which the margin otherwise ensures.
func (f *fixture) approach() {
	f.t.Helper()
	must(f.t, f.Approach(f.t.Context()))
	now := func() unix.Timespec {
		var s unix.Stat_t
		must(f.t, os.Chmod(filepath.Dir(f.to), 0o700))
		must(f.t, unix.Stat(filepath.Dir(f.to), &s))
		return s.Ctim
	}
	for before := now(); now() == before; {
	}
}

// finish also compares the copy with the volume.
func (f *fixture) finish() {
	f.t.Helper()
	must(f.t, f.Finish(f.t.Context()))
	if got, want := describe(f.t, f.to), describe(f.t, f.from); got != want {
		f.t.Errorf("the copy has\n%swant\n%s", got, want)
	}
}

// describe returns a line for each file with all that a snapshot keeps.
func describe(t testing.TB, dir string) string {
	var out strings.Builder
	must(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		must(t, err)
		var s unix.Stat_t
		must(t, unix.Lstat(path, &s))
		target, _ := os.Readlink(path)
		fmt.Fprintf(&out, "%q %o %d:%d %v %d %s", path[len(dir):], s.Mode, s.Uid, s.Gid, s.Mtim, s.Rdev, target)
		if info.Mode().IsRegular() {
			data, err := os.ReadFile(path)
			must(t, err)
			fmt.Fprint(&out, s.Nlink, len(data), crc32.ChecksumIEEE(data))
		}
		for _, name := range []string{"user.a", "user.b", accessACL, defaultACL} {
			value := make([]byte, 100)
			if n, err := unix.Lgetxattr(path, name, value); err == nil {
				fmt.Fprintf(&out, " %s=%x", name, value[:n])
			}
		}
		return out.WriteByte('\n')
	}))
	return out.String()
}

func wantError(t testing.TB, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got the error %v, want %q", err, text)
	}
}
