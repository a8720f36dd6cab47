package main

import (
	"strings"
	"testing"
)

func TestNewerMinorVersionsAndOldIndirectDependenciesPass(t *testing.T) {
	newFixture(t).expect(0, "ok go v1.26.8", "ok a.test/lib", "ok a.test/runc", "ok a.test/sign", "NOT CHECKED a.test/untagged")
}

func TestANewerPatchOfGoAProgramOrADirectDependencyFails(t *testing.T) {
	f := newFixture(t)
	f.publishGo("1.26.8", "1.26.9", "1.26.12", "1.27.0")
	for _, module := range []string{"a.test/lib", "a.test/runc", "a.test/sign"} {
		f.publish(module, "v1.2.3", "v1.2.4")
	}
	f.expect(4, "FAIL go v1.26.8: v1.26.12 is newer", "FAIL a.test/runc v1.2.3: v1.2.4 is newer")
}

func TestARetractedPatchDoesNotCount(t *testing.T) {
	f := newFixture(t)
	f.publish("a.test/lib", "v1.2.3", "v1.2.4")
	f.write("proxy/a.test/lib/@v/v1.2.4.mod", "module a.test/lib\nretract v1.2.4\n")
	f.expect(0, "ok a.test/lib")
}

func TestAnExceptionExcusesOnlyItsVersion(t *testing.T) {
	f := newFixture(t)
	f.only = []string{"a.test/lib"}
	f.write(exceptionsFile, "a.test/lib v1.2.4 breaks the build")
	f.publish("a.test/lib", "v1.2.3", "v1.2.4")
	f.expect(0, "excused a.test/lib v1.2.3: v1.2.4 is newer: breaks the build")
	f.publish("a.test/lib", "v1.2.3", "v1.2.4", "v1.2.5")
	f.expect(2, "v1.2.5 is newer", "v1.2.4: stale exception")
}

func TestStaleExceptionsFail(t *testing.T) {
	f := newFixture(t)
	f.write(exceptionsFile, "a.test/lib v1.2.3 taken\na.test/gone v1.0.1 removed\nstdlib GO-2026-0001 fixed")
	f.expect(3, "a.test/lib v1.2.3: stale", "a.test/gone v1.0.1: stale", "GO-2026-0001: stale")
}

func TestAFailedLookupIsNeitherCurrentNorExcused(t *testing.T) {
	for name, spoil := range map[string]func(*fixture){
		"no proxy":       func(f *fixture) { f.t.Setenv("GOPROXY", "off") },
		"unknown module": func(f *fixture) { f.t.Setenv("GOPROXY", "file://"+f.t.TempDir()) },
		"empty list":     func(f *fixture) { f.publishGo(); f.publish("a.test/lib") },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.only = []string{goName, "a.test/lib"}
			f.write(exceptionsFile, "a.test/lib v1.2.4 later")
			spoil(f)
			f.expect(2, "FAIL go v1.26.8: look up", "FAIL a.test/lib v1.2.3: look up")
		})
	}
}

func TestTheNewestPatchHasThePinnedMinorVersion(t *testing.T) {
	const commit = "v1.2.4-0.20260101000000-0123456789ab"
	for _, c := range []struct{ pinned, published, want string }{
		{"v1.2.3", "v1.2.10 v1.2.9 v1.20.0", "v1.2.10"},
		{"v1.2.3", "v1.2.3 v1.2.4-rc.1", "v1.2.3"},
		{"v1.0.0-rc.5", "v1.0.0-rc.6", "v1.0.0-rc.6"},
		{"v1.0.0-rc.5", "v1.0.0-rc.6 v1.0.0", "v1.0.0"},
		{commit, "v1.2.3", commit},
		{commit, "v1.2.3 v1.2.4", "v1.2.4"},
		{"v1.2.3", "v1.2.2 v1.3.0", ""}, // an error
	} {
		if got, err := newestPatch(c.pinned, strings.Fields(c.published)); got != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%s among %s: got %q, %v, want %q", c.pinned, c.published, got, err, c.want)
		}
	}
}
