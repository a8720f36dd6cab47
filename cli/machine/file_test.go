package machine

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/release"
)

// file returns the source that is a single file of a version.
func (w *world) file(format release.Format, version string) *source {
	return &source{flag: "to", name: w.write(w.t.TempDir()+"/built", magicNumbers[format]+version), trust: release.Trust{Unsigned: true}, version: v3}
}

func TestACtlOfACommitAsksForAFileAndNotForItsRelease(t *testing.T) {
	inWorld(t, "m1 b", func(w *world) {
		err := w.add(manager, &source{flag: "program", version: "v0.2.0-0.20261226230049-2779dd64b918"}, "b")
		wantError(t, err, "has no release", "--program FILE --unsigned")
	})
}

func TestAnEmptyHostGetsASingleFileOrPackage(t *testing.T) {
	for format, program := range map[release.Format]string{release.OneFile: "/usr/local/bin/ctl", release.Deb: packagedProgram} {
		inWorld(t, "m1 b", func(w *world) {
			w.failAt("b join")
			wantError(t, w.add(worker, w.file(format, v1), "b"), "it broke; the changes were undone")
			w.wantNothingLeft()
			w.must(w.add(worker, w.file(format, v1), "b"))
			if b := w.hosts["b"]; b.format != format || b.program != v1 || b.staged != "" || !strings.Contains(strings.Join(w.lines, "\n"), program+ownDaemon+"swarm join") {
				t.Errorf("%s: got the host %+v after %q", format, *b, w.lines)
			}
		})
	}
}

func TestHostsOfTwoKindsAreUpgradedWithTwoFiles(t *testing.T) {
	inWorld(t, "m1 w1", func(w *world) {
		w.hosts["w1"].format = release.Deb
		wantError(t, w.upgrade(w.file(release.OneFile, v2)), "w1: it has the deb", "once for each kind of file")
		w.must(w.upgrade(w.file(release.OneFile, v2), "m1"))
		w.must(w.upgrade(w.file(release.Deb, v2), "w1"))
		w.wantEvents("m1 install, w1 dpkg", "install", "dpkg")
		if got, want := w.out.String(), "m1 now has v0.2.0.\nw1 now has v0.2.0.\n"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestAnAbsentNodeIsComparedWithTheVersionOfTheFile(t *testing.T) {
	inWorld(t, "m1 w1 w2", func(w *world) {
		w.must(w.upgrade(w.file(release.OneFile, v2), "m1", "w1"))
		w.stop("w1")
		w.must(w.upgrade(w.file(release.OneFile, v2)))
		wantError(t, w.upgrade(w.file(release.OneFile, v3)), "skipped: node w1 is Unknown")
	})
}

func TestAnUnfitSingleFileLeavesNothingOnAHost(t *testing.T) {
	for want, src := range map[string]func(w *world) *source{
		"use --unsigned":                   func(w *world) *source { s := w.file(release.Deb, v1); s.trust = release.Trust{}; return s },
		"want the one file, a deb or rpm":  func(w *world) *source { return w.file("text", v1) },
		"is no ctl of Skep":                func(w *world) *source { return w.file(release.OneFile, "") },
		"would get v0.2.0, which is newer": func(w *world) *source { return w.file(release.Deb, v2) },
	} {
		inWorld(t, "m1 b", func(w *world) {
			wantError(t, w.add(worker, src(w), "b"), want)
			w.wantNothingLeft()
		})
	}
}

func TestPrintShowsHowASingleFileIsInstalled(t *testing.T) {
	for format, want := range map[release.Format]string{release.OneFile: "\n./built install\n", release.Deb: "\ndpkg -i ./built && ", release.RPM: "\nrpm -U "} {
		inWorld(t, "m1 b", func(w *world) {
			w.print = true
			if w.must(w.add(worker, w.file(format, v1), "b")); !strings.Contains(w.out.String(), want) {
				t.Errorf("want %q in:\n%s", want, w.out.String())
			}
		})
	}
}
