package packaging

import (
	"debug/buildinfo"
	"os"
	"testing"
)

func TestMakeAndGoGiveACommitTheSameVersion(t *testing.T) {
	t.Parallel()
	dir, program := newRepository(t, "tools/version.sh"), t.TempDir()+"/program"
	write(t, dir+"/go.mod", "module example.com/program\n")
	write(t, dir+"/main.go", "package main\n\nfunc main() {}\n")
	compare := func(state string) {
		t.Helper()
		run(t, dir, "go", "build", "-trimpath", "-buildvcs=true", "-ldflags=-s -w", "-o", program)
		info, err := buildinfo.ReadFile(program)
		must(t, err)
		if got := run(t, dir, "tools/version.sh"); got != info.Main.Version {
			t.Errorf("%s: got %s, want %s", state, got, info.Main.Version)
		}
	}
	commit(t, dir)
	run(t, dir, "git", "tag", "v1-plan")
	compare("before the first version")
	for _, tag := range []string{"v0.9.9-rc.1", "v0.9.9"} {
		run(t, dir, "git", "tag", "-m", tag, tag)
		compare("at " + tag)
		commit(t, dir)
		compare("after " + tag)
	}
	run(t, dir, "git", "tag", "v0.10.0-rc.1")
	run(t, dir, "git", "tag", "v0.10.0")
	write(t, dir+"/new", "")
	compare("two tags and a new file")
}

func TestWorktreesAndArchivesHaveTheirVersion(t *testing.T) {
	t.Parallel()
	dir := newRepository(t, "tools/version.sh", ".gitattributes")
	commit(t, dir)
	run(t, dir, "git", "tag", "v0.1.0")
	commit(t, dir)
	run(t, dir, "git", "worktree", "add", "-q", "--detach", "tree", "v0.1.0")
	if got := run(t, dir+"/tree", "tools/version.sh"); got != "v0.1.0" {
		t.Errorf("worktree: got %s, want v0.1.0", got)
	}
	for ref, want := range map[string]string{"v0.1.0": "v0.1.0", "HEAD": "dev"} {
		unpacked := dir + "/of-" + ref // in a repository that is not its own
		must(t, os.Mkdir(unpacked, 0o700))
		run(t, dir, "git", "archive", "-o", unpacked+".tar", ref)
		run(t, unpacked, "tar", "-xf", unpacked+".tar")
		if got := run(t, unpacked, "tools/version.sh"); got != want {
			t.Errorf("archive of %s: got %s, want %s", ref, got, want)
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
