package packaging

import (
	"os"
	"regexp"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

const versionFile = "internal/version/VERSION"

var developmentVersion = regexp.MustCompile(`^v0\.9\.0-0\.[0-9]{14}-[0-9a-f]{12}$`)

func TestMakeAndGoGiveACommitTheSameVersion(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	dir, program := newRepository(t, "tools/version.sh", "internal/version/version.go", "internal/lazy/lazy.go"), t.TempDir()+"/program"
	write(t, dir+"/go.mod", "module github.com/skep-project/skep\n\ngo 1.21\n")
	write(t, dir+"/main.go", "package main\n\nimport \"github.com/skep-project/skep/internal/version\"\n\nfunc main() { println(version.Version) }\n")
	agreed := func() string {
		t.Helper()
		run(t, dir, "go", "build", "-trimpath", "-buildvcs=true", "-ldflags=-s -w", "-o", program)
		ofMake, ofGo := run(t, dir, "tools/version.sh"), run(t, dir, program)
		if ofMake != ofGo {
			t.Errorf("make has the version %s, go %s", ofMake, ofGo)
		}
		return ofMake
	}
	write(t, dir+"/"+versionFile, "v0.9.0-0\n")
	commit(t, dir)
	run(t, dir, "git", "tag", "v0.3.0")
	if got := agreed(); !developmentVersion.MatchString(got) {
		t.Errorf("before a release: got %s, want %s", got, developmentVersion)
	}
	write(t, dir+"/"+versionFile, "v0.9.0\n")
	if got := agreed(); got != "v0.9.0+dirty" {
		t.Errorf("with a changed file: got %s, want v0.9.0+dirty", got)
	}
	commit(t, dir)
	if got := agreed(); got != "v0.9.0" {
		t.Errorf("at a release: got %s, want v0.9.0", got)
	}
}

func TestWorktreesShallowClonesAndArchivesHaveTheVersionOfTheirCommit(t *testing.T) {
	t.Parallel()
	dir := newRepository(t, "tools/version.sh", ".gitattributes")
	for _, version := range []string{"v0.9.0-0", "v0.9.0"} {
		write(t, dir+"/"+versionFile, version+"\n")
		commit(t, dir)
		want := run(t, dir, "tools/version.sh")

		copies := newRepository(t, ".gitignore") // an archive is unpacked in a repository that is not its own
		commit(t, copies)
		run(t, dir, "git", "worktree", "add", "-q", "--detach", copies+"/worktree")
		run(t, copies, "git", "clone", "-q", "--depth=1", "file://"+dir, "shallow")
		run(t, dir, "git", "archive", "-o", copies+"/archive.tar", "HEAD")
		must(t, os.Mkdir(copies+"/archive", 0o700))
		run(t, copies+"/archive", "tar", "-xf", "../archive.tar")
		for _, kind := range []string{"worktree", "shallow", "archive"} {
			if got := run(t, copies+"/"+kind, "tools/version.sh"); got != want {
				t.Errorf("%s: got %s, want %s", kind, got, want)
			}
		}
	}
}

func TestPackagesOfLaterCommitsAreNewer(t *testing.T) {
	t.Parallel()
	was := ""
	for _, v := range []struct{ ctl, want string }{
		{"dev", "0~20010909014640.dev"},
		{"v0.0.0-20261223034703-f9170e3bf2f6", "0.0.0~20261223034703.f9170e3bf2f6"},
		{"v0.0.0-20261223034703-f9170e3bf2f6+dirty", "0.0.0~20261223034703.f9170e3bf2f6+dirty"},
		{"v0.1.0-rc.1", "0.1.0~rc.1"},
		{"v0.1.0-rc.1.0.20261223034703-f9170e3bf2f6", "0.1.0~rc.1.0.20261223034703.f9170e3bf2f6"},
		{"v0.1.0", "0.1.0"},
		{"v0.1.0+dirty", "0.1.0+dirty"},
		{"v0.1.1-0.20261223034703-f9170e3bf2f6", "0.1.1~0.20261223034703.f9170e3bf2f6"},
		{"v0.1.1-0.20261223034704-19170e3bf2f6", "0.1.1~0.20261223034704.19170e3bf2f6"},
		{"v0.1.1", "0.1.1"},
		{"v0.2.0-0", "0.2.0~0"},
		{"v0.2.0-0.20261223034703-f9170e3bf2f6", "0.2.0~0.20261223034703.f9170e3bf2f6"},
		{"v0.2.0", "0.2.0"},
	} {
		got := run(t, ".", "./package-version.sh", v.ctl, "1000000000")
		if got != v.want {
			t.Errorf("%s: got %s, want %s", v.ctl, got, v.want)
		}
		if _, err := try(t, ".", need(t, "dpkg"), "--compare-versions", was, "lt", got); err != nil {
			t.Errorf("%s is not newer than %s: %v", got, was, err)
		}
		was = got
	}
}
