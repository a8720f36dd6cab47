package install

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/moby/sys/mountinfo"

	"github.com/skep-project/skep/packaging"
)

// A testHost is an installation below a directory.
type testHost struct {
	*testing.T
	installation
	dir      string
	warnings []string
}

func newTestHost(t *testing.T) *testHost {
	t.Helper()
	h := &testHost{T: t, dir: t.TempDir()}
	h.installation = installation{list: filepath.Join(t.TempDir(), "installed"), warn: func(text string) { h.warnings = append(h.warnings, text) }}
	return h
}

// files returns the files for "NAME=CONTENT". Operators edit the one with the name unit.
func (h *testHost) files(specs ...string) (all []file) {
	for _, spec := range specs {
		name, content, _ := strings.Cut(spec, "=")
		all = append(all, file{path: filepath.Join(h.dir, name), data: []byte(content), mode: 0o644, editable: name == "unit"})
	}
	return all
}

func (h *testHost) must(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

func (h *testHost) uninstall() {
	h.Helper()
	listed, err := h.entries()
	h.must(err)
	h.must(h.removeFiles(listed))
}

// want compares the files of the directory with "NAME=CONTENT", and the number of warnings.
func (h *testHost) want(warnings int, files ...string) {
	h.Helper()
	entries, err := os.ReadDir(h.dir)
	h.must(err)
	var got []string
	for _, e := range entries {
		data, _ := read(filepath.Join(h.dir, e.Name()))
		got = append(got, e.Name()+"="+string(data))
	}
	if !slices.Equal(got, files) || len(h.warnings) != warnings {
		h.Errorf("got the files %q and the warnings %q, want %q and %d", got, h.warnings, files, warnings)
	}
}

func TestAnUpgradeReplacesFilesAndRemovesFormerOnes(t *testing.T) {
	h := newTestHost(t)
	h.must(h.update(h.files("ctl=1", "old=1", "unit=1")))
	h.must(h.update(h.files("ctl=2", "new=2", "unit=2")))
	h.want(0, "ctl=2", "new=2", "unit=2")
	h.uninstall()
	h.want(0)
}

func TestOnlyAnotherInstalledProgramBecomesThePreviousOne(t *testing.T) {
	h := newTestHost(t)
	h.must(h.files("ctl=by hand")[0].write())
	for _, step := range []struct {
		install string
		want    []string
	}{{"ctl=1", []string{"ctl=1"}}, {"ctl=2", []string{"ctl=2", "previous=1"}}, {"ctl=2", []string{"ctl=2", "previous=1"}}} {
		h.must(h.keepReplaced(h.files(step.install)[0], filepath.Join(h.dir, "previous")))
		h.must(h.update(h.files(step.install)))
		h.want(0, step.want...)
	}
}

func TestChangesOfAnOperatorAreKept(t *testing.T) {
	h := newTestHost(t)
	h.must(h.update(h.files("page=1", "unit=1")))
	h.must(h.files("unit=edited")[0].write())
	h.must(h.update(h.files("page=2", "unit=2")))
	h.want(1, "page=2", "unit=2", "unit.saved=edited")
	h.must(h.files("page=edited")[0].write())
	h.uninstall()
	h.want(2, "page=edited", "unit.saved=edited")
}

func TestAnInterruptedUpgradeCanBeRepeatedOrRemoved(t *testing.T) {
	for _, repeat := range []bool{false, true} {
		h := newTestHost(t)
		h.must(h.update(h.files("unit=1", "ctl=1")))
		obstacle := filepath.Join(h.dir, "ctl.new")
		h.must(os.Mkdir(obstacle, 0o700))
		if err := h.update(h.files("unit=2", "new=2", "ctl=2")); err == nil {
			t.Fatal("the upgrade was not interrupted")
		}
		h.must(os.Remove(obstacle))
		h.want(0, "ctl=1", "new=2", "unit=2")
		if repeat {
			h.must(h.update(h.files("unit=3", "ctl=3")))
			h.want(0, "ctl=3", "unit=3")
		}
		h.uninstall()
		h.want(0)
	}
}

func TestEveryUserCanReadTheFilesWhateverTheUmaskIs(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077))
	h := newTestHost(t)
	h.must(h.update(h.files("man/man1/page=1")))
	for name, want := range map[string]os.FileMode{"man": 0o755, "man/man1": 0o755, "man/man1/page": 0o644} {
		info, err := os.Stat(filepath.Join(h.dir, name))
		h.must(err)
		if got := info.Mode().Perm(); got != want {
			t.Errorf("%s has the mode %v, want %v", name, got, want)
		}
	}
}

func TestOnlyMountsBelowADirectoryPreventItsDeletion(t *testing.T) {
	others := []*mountinfo.Info{{Mountpoint: "/srv/skep"}, {Mountpoint: "/srv/skep-lab/x"}}
	if got := mountBelow(others, "/srv/skep"); got != "" {
		t.Errorf("got %s, want no mount", got)
	}
	if got := mountBelow(append(others, &mountinfo.Info{Mountpoint: "/srv/skep/volumes/db"}), "/srv/skep"); got != "/srv/skep/volumes/db" {
		t.Errorf("got %q, want the volume", got)
	}
}

func TestAUnitWithItsOwnFlagsIsNotReplaced(t *testing.T) {
	const start = "ExecStart=/usr/local/bin/ctl daemon $SKEP_FLAGS\n"
	for unit, refused := range map[string]bool{
		"": false, start + "Restart=no\n": false, "ExecStart=/usr/local/bin/ctl daemon\n": true, start + "Environment=HTTPS_PROXY=http://a:honey@b\n": true,
	} {
		h := newTestHost(t)
		h.must(h.files("unit=" + unit)[0].write())
		if err := checkUnit(h.installation, h.files("unit=" + start)[0]); (err != nil) != refused || strings.Contains(fmt.Sprint(err), "honey") {
			t.Errorf("%q: got the error %v, want one: %t", unit, err, refused)
		}
	}
}

func TestTheDirectoriesOfTheDaemonFollowItsFlags(t *testing.T) {
	for text, want := range map[string]dirs{
		packaging.Default: defaultDirs,
		"# SKEP_FLAGS=--state-dir /old\r\nSKEP_FLAGS=\"--state-dir /data --fips\"\r\n": {"/data", defaultDirs.run},
		"SKEP_FLAGS='--run-dir=/run/a --state-dir=/srv/a'":                             {"/srv/a", "/run/a"},
	} {
		if got := dirsOf(text); got != want {
			t.Errorf("%q: got %v, want %v", text, got, want)
		}
	}
}

func TestAnotherProgramWithTheNameIsKept(t *testing.T) {
	h := newTestHost(t)
	h.must(h.files("ctl=a script")[0].write())
	for _, version := range []string{"ctl=1", "ctl=2"} {
		program := h.files(version)
		program[0].mode = 0o755
		h.must(h.update(program))
		h.want(1, version, "ctl.saved=a script")
	}
}
