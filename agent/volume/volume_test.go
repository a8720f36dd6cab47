package volume

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/internal/volumespec"
)

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

func TestAVolumeOutlivesItsTasks(t *testing.T) {
	t.Parallel()
	m, task, v, data := attached(t)
	must(t, os.WriteFile(filepath.Join(data, "table"), []byte("rows"), 0o600))
	must(t, m.Detach(t.Context(), task))
	again, err := New(m.dir).Attach(t.Context(), id.New(), v)
	must(t, err)
	if text, err := os.ReadFile(filepath.Join(again, "table")); string(text) != "rows" {
		t.Errorf("the next task finds %q, %v, want the data of the first", text, err)
	}
}

func TestAnEmptyAnonymousVolumeEndsWithItsTask(t *testing.T) {
	t.Parallel()
	m, task, other := New(t.TempDir()), id.New(), id.New()
	attach := func(task id.ID, target string) string {
		t.Helper()
		dir, err := m.Attach(t.Context(), task, exec.Volume{Target: target})
		must(t, err)
		return dir
	}
	first, second, kept := attach(task, "/a"), attach(task, "/b"), attach(other, "/a")
	if first == second || first == kept || attach(task, "/a/") != first {
		t.Errorf("volumes %s, %s and %s: want one for each target of each task", first, second, kept)
	}
	for range 2 { // a repeated call changes nothing
		must(t, m.Detach(t.Context(), task))
	}
	if exists(first) || exists(second) || !exists(kept) {
		t.Errorf("after the task: its volumes exist %v, %v, that of the other task %v; want only the last", exists(first), exists(second), exists(kept))
	}
}

func TestAMissingVolumeOfAStartedTaskIsNotCreated(t *testing.T) {
	t.Parallel()
	m := New(t.TempDir())
	_, err := m.Attach(t.Context(), id.New(), exec.Volume{Name: "db", MustExist: true})
	if !errors.Is(err, taskstate.ErrRejected) || exists(filepath.Join(m.dir, "db")) {
		t.Errorf("error %v, want a rejection and no new volume", err)
	}
}

func TestNamesOfVolumesAreDocker(t *testing.T) {
	t.Parallel()
	for name, valid := range map[string]bool{
		"db": true, "Db_1.x-y": true, "0a": true, strings.Repeat("a", 255): true,
		"": false, "a": false, ".a": false, "-a": false, "a/b": false, "..": false, "a b": false, "\ufeffdb": false, "db\r": false, "é1": false, strings.Repeat("a", 256): false,
	} {
		if err := volumespec.ValidateName(name); (err == nil) != valid {
			t.Errorf("name %q: %v, want valid %v", name, err, valid)
		}
	}
}

func TestDriverOptions(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		driver  string
		options map[string]string
		want    string // "": valid
	}{
		{"", nil, ""},
		{"local", map[string]string{"type": "tmpfs", "device": "tmpfs", "o": "size=1m"}, ""},
		{"rexray", nil, `driver "rexray" is not supported: want local, whose options type, device and o also mount network storage`},
		{"", map[string]string{"device": "/srv"}, "device also needs the option type"},
		{"", map[string]string{"type": "none", "o": "bind"}, "type also needs the option device"},
		{"", map[string]string{"size": "1g"}, "option size is not supported: mount a file system of that size with the options type and device"},
		{"", map[string]string{"sync": "1"}, `option "sync" is not supported: want type, device, o, pin or sharing`},
	} {
		err := volumespec.ValidateDriver(tt.driver, tt.options)
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("driver %q, options %v: %v, want %q", tt.driver, tt.options, err, tt.want)
		}
	}
}

func TestMountOptions(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		text  string
		flags uintptr
		data  string
	}{
		{"", 0, ""},
		{"bind", unix.MS_BIND, ""},
		{"addr=192.0.2.1,rw,nfsvers=4,soft", 0, "addr=192.0.2.1,nfsvers=4,soft"},
		{"size=100m,uid=1000,noexec,ro,rw", unix.MS_NOEXEC, "size=100m,uid=1000"},
		{",username=web,,password=a,,ro,,b=c,ro,", unix.MS_RDONLY, "username=web,password=a,,ro,,b=c"},
	} {
		if flags, data := parseMountOptions(tt.text); flags != tt.flags || data != tt.data {
			t.Errorf("%q: flags %x, data %q, want %x, %q", tt.text, flags, data, tt.flags, tt.data)
		}
	}
	if data, err := withAddress(t.Context(), "nfsvers=4,addr=192.0.2.1"); err != nil || data != "nfsvers=4,addr=192.0.2.1" {
		t.Errorf("an address became %q, %v", data, err)
	}
}

// TestAFileSystemIsMountedWhileATaskUsesTheVolume also checks that the volume keeps the options with
// which it was created.
func TestAFileSystemIsMountedWhileATaskUsesTheVolume(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	host := t.TempDir()
	must(t, os.WriteFile(filepath.Join(host, "file"), nil, 0o600))
	m, first, second := New(t.TempDir()), id.New(), id.New()
	dir, err := m.Attach(t.Context(), first, exec.Volume{Name: "shared", Options: map[string]string{"type": "none", "device": host, "o": "bind,ro"}})
	must(t, err)
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }) // fails if the test has passed
	_, err = m.Attach(t.Context(), second, exec.Volume{Name: "shared"})
	must(t, err)
	if !exists(filepath.Join(dir, "file")) {
		t.Error("the volume does not have the files of the device")
	}
	if err := os.WriteFile(filepath.Join(dir, "new"), nil, 0o600); !errors.Is(err, unix.EROFS) {
		t.Errorf("writing to a volume with the option ro: %v", err)
	}
	must(t, m.Detach(t.Context(), first))
	if mounted, err := mountinfo.Mounted(dir); !mounted {
		t.Errorf("the volume of the second task is not mounted: %v", err)
	}
	must(t, m.Detach(t.Context(), second))
	if mounted, err := mountinfo.Mounted(dir); mounted || err != nil {
		t.Errorf("after the last task: mounted %v, %v", mounted, err)
	}
	if !exists(filepath.Join(host, "file")) {
		t.Error("the files of the device are gone")
	}
}

// TestAFileSystemIsUnmountedWhenTheLastContainerEnds: the next task can start on another host before this one removes the
// container, and most file systems can be mounted on one host only.
func TestAFileSystemIsUnmountedWhenTheLastContainerEnds(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	m, first, second := New(t.TempDir()), id.New(), id.New()
	v := exec.Volume{Name: "db", Options: map[string]string{"type": "tmpfs", "device": "none"}}
	dir := m.path("db", dataDir)
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }) // fails if the test has passed
	for _, step := range []struct {
		name    string
		do      func() error
		mounted bool
	}{
		{"two tasks run", func() error {
			_, err := m.Attach(t.Context(), first, v)
			_, err2 := m.Attach(t.Context(), second, v)
			return errors.Join(err, err2)
		}, true},
		{"the first has ended", func() error { return m.Unmount(t.Context(), first) }, true},
		{"both have ended", func() error { return m.Unmount(t.Context(), second) }, false},
		{"the second starts after a reboot", func() error { _, err := m.Attach(t.Context(), second, v); return err }, true},
		{"it has ended again", func() error { return New(m.dir).Unmount(t.Context(), second) }, false},
		{"the containers are removed", func() error { return errors.Join(m.Detach(t.Context(), first), m.Detach(t.Context(), second)) }, false},
	} {
		must(t, step.do())
		if mounted, err := mountinfo.Mounted(dir); mounted != step.mounted || err != nil {
			t.Errorf("%s: mounted %v, %v; want %v", step.name, mounted, err, step.mounted)
		}
	}
}

// TestAFileSystemInUseIsUnmountedAfterTheUse: the size of a volume can be measured while its container ends.
func TestAFileSystemInUseIsUnmountedAfterTheUse(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	m, task := New(t.TempDir()), id.New()
	dir, err := m.Attach(t.Context(), task, exec.Volume{Name: "db", Options: map[string]string{"type": "tmpfs", "device": "none"}})
	must(t, err)
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }) // fails if the test has passed
	reader, err := os.Open(dir)
	must(t, err)
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if err := m.Unmount(ctx, task); err == nil {
		t.Error("a file system in use was unmounted")
	}
	time.AfterFunc(2*busyPause, func() { _ = reader.Close() })
	must(t, m.Unmount(t.Context(), task))
	if mounted, err := mountinfo.Mounted(dir); mounted || err != nil {
		t.Errorf("mounted %v, %v; want false", mounted, err)
	}
}

func TestAMountErrorDoesNotContainThePassword(t *testing.T) {
	t.Parallel()
	_, err := New(t.TempDir()).Attach(t.Context(), id.New(), exec.Volume{Name: "share", Options: map[string]string{"type": "nosuchfs", "device": "//host/share", "o": "password=hunter2"}})
	if err == nil || strings.Contains(err.Error(), "hunter2") || !strings.Contains(err.Error(), "nosuchfs") {
		t.Errorf("error %v, want one that names the file system and not the options", err)
	}
}
