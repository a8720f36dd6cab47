package version

import (
	"os"
	"regexp"
	"runtime/debug"
	"strings"
	"testing"
)

func TestABuildHasTheVersionOfTheFileAndNamesItsCommit(t *testing.T) {
	module := func(version string) *debug.BuildInfo { return &debug.BuildInfo{Main: debug.Module{Version: version}} }
	clone := func(modified string) *debug.BuildInfo {
		return &debug.BuildInfo{Main: debug.Module{Version: "v0.1.0"}, Settings: []debug.BuildSetting{
			{Key: "vcs.time", Value: "2026-12-23T03:47:03Z"},
			{Key: "vcs.revision", Value: "f9170e3bf2f6d748d9637c52b97c63c47af9e281"},
			{Key: "vcs.modified", Value: modified},
		}}
	}
	for name, c := range map[string]struct {
		file string
		info *debug.BuildInfo
		want string
	}{
		"a clone":                     {"v0.2.0-0", clone("false"), "v0.2.0-0.20261223034703-f9170e3bf2f6"},
		"a changed clone":             {"v0.2.0-0", clone("true"), "v0.2.0-0.20261223034703-f9170e3bf2f6+dirty"},
		"go install":                  {"v0.2.0-0", module("v0.0.0-20261223034703-f9170e3bf2f6"), "v0.2.0-0.20261223034703-f9170e3bf2f6"},
		"go install after a tag":      {"v0.2.0-0", module("v0.1.1-0.20261223034703-f9170e3bf2f6"), "v0.2.0-0.20261223034703-f9170e3bf2f6"},
		"no Git data":                 {"v0.2.0-0", module("(devel)"), "v0.2.0-0"},
		"no build information":        {"v0.2.0-0", nil, "v0.2.0-0"},
		"a clone of a release":        {"v0.2.0", clone("false"), "v0.2.0"},
		"a changed release":           {"v0.2.0", clone("true"), "v0.2.0+dirty"},
		"go install of such a commit": {"v0.2.0", module("v0.0.0-20261223034703-f9170e3bf2f6"), "v0.2.0"},
	} {
		if got := ofBuild(c.file, c.info); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestTheVersionIsPlainExactlyIfNothingIsUnreleased(t *testing.T) {
	version := regexp.MustCompile(`^v((?:(?:0|[1-9][0-9]*)\.){2}(?:0|[1-9][0-9]*))(-0)?\n$`).FindStringSubmatch(versionFile)
	if version == nil {
		t.Fatalf("VERSION contains %q, want a line such as v0.2.0 or v0.2.0-0", versionFile)
	}
	number, plain := version[1], version[2] == ""
	changelog, err := os.ReadFile("../../CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	_, sections, _ := strings.Cut(string(changelog), "\n## [Unreleased]\n")
	unreleased, released, _ := strings.Cut(sections, "\n## ")
	if empty := strings.TrimSpace(unreleased) == ""; empty != plain {
		t.Errorf("VERSION is %s, but the changelog has %q under Unreleased: see docs/dev/release.md", versionFile, unreleased)
	}
	if newest := strings.HasPrefix(released, "["+number+"]"); newest != plain {
		t.Errorf("VERSION is %s, but the newest release of the changelog is %.20q", versionFile, released)
	}
}
