package main

import (
	"path/filepath"
	"strings"
	"testing"
)

// A history is a repository in which parts of the tests pass.
type history struct {
	*testing.T
	dir, tools, passed string
}

func newHistory(t *testing.T) history {
	t.Helper()
	tools, err := filepath.Abs(root + "/tools")
	if err != nil {
		t.Fatal(err)
	}
	h := history{t, t.TempDir(), tools, t.TempDir()}
	h.sh("git init")
	h.commit("internal/version/VERSION", "v0.4.0-0")
	return h
}

// sh runs a script in the repository, and returns both of its outputs.
func (h history) sh(script string) string {
	h.Helper()
	return output(h.T, h.dir, "sh", "-c", `PATH=$0:$PATH; export PASSED=$1; exec 2>&1; `+script, h.tools, h.passed)
}

func (h history) commit(file, content string) {
	h.Helper()
	h.sh("mkdir -p $(dirname " + file + ") && echo " + content + " >" + file + " && git add . && git -c user.name=a -c user.email=a@example.org commit -m change")
}

func (h history) pass() { h.sh("passed.sh begin long && passed.sh end long $(passed.sh sources)") }

func TestWhichResultsCountForARelease(t *testing.T) {
	for _, tt := range []struct {
		name  string
		after func(history)
		want  string
	}{
		{"the same commit", func(history) {}, "\t0\n"},
		{"a fix elsewhere, and the release", func(h history) { h.commit("cli/a.go", "x"); h.commit("internal/version/VERSION", "v0.4.0") }, "\t2\n"},
		{"a change of its suite", func(h history) { h.commit("suite/a.go", "x") }, "before a change of suite/a.go\nrun: make long\nfailed"},
		{"a new dependency", func(h history) { h.commit("go.mod", "x") }, "before a change of go.mod\nrun: make long\nfailed"},
		{"the next version", func(h history) { h.commit("internal/version/VERSION", "v0.4.1-0") }, "has passed for v0.4.0\nrun: make long\nfailed"},
		{"a later failure", func(h history) { h.sh("passed.sh begin long") }, "has not passed\nrun: make long\nfailed"},
		{"another branch", func(h history) { h.commit("a", "x"); h.pass(); h.sh("git reset --hard HEAD~") }, "on another branch\nrun: make long\nfailed"},
		{"a run with changed files", func(h history) { h.sh("touch new"); h.pass() }, "has not passed\nrun: make long\nfailed"},
		{"a commit during the run of a release", func(h history) {
			h.commit("internal/version/VERSION", "v0.4.0")
			tested := strings.TrimSpace(h.sh("passed.sh begin long && passed.sh sources"))
			h.commit("a", "x")
			h.sh("passed.sh end long " + tested)
		}, "has not passed\nrun: make long\nfailed"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			h := newHistory(t)
			h.pass()
			tt.after(h)
			if got := h.sh("passed.sh check long=other,./suite || printf failed"); !strings.HasSuffix(got, tt.want) {
				t.Errorf("got:\n%s\nwant the end %q", got, tt.want)
			}
		})
	}
}

func TestAReleaseNeedsEachKindOfTest(t *testing.T) {
	got := output(t, root, "sh", "-c", `make release-check-tests PASSED="$0" 2>&1 || echo failed`, t.TempDir())
	for _, want := range []string{"run: make ci soak vm-test-package ", " vm-test-arm64 test-long-race ", " test-long-lab\n", "\nfailed\n"} {
		if !strings.Contains(got, want) {
			t.Errorf("the output lacks %q:\n%s", want, got)
		}
	}
}

func TestAPartRunsAgainAfterAChangeOfItsInputs(t *testing.T) {
	got := recipes(t, "release-check-tests")
	for _, want := range []string{
		" test-long-failover=./integration/lab/failover,examples/postgresql-ha ", " test-long-histories=integration/sim,integration/virtualtime ",
		" test-long-lab=./integration/lab/", " vm-test-arm64=integration/vm,packaging ",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the check lacks %q:\n%s", want, got)
		}
	}
}

func TestAPartialRunIsNotRecorded(t *testing.T) {
	for args, want := range map[string]bool{
		"soak": true, "soak DURATION=90s": false, "soak SOAK_FLAGS=-x": false,
		"vm-test-health": true, "vm-test-health DEBIAN=trixie": false,
		"test-long-production SEED=3": true, "test-long-production FAULTS=power": false,
		"test-long-histories": true, "test-long-histories SKEP_SIM_SEED=1": false,
		"test-long-race --keep-going": true, "test-long-race --ignore-errors": false, "test-long-race GOFLAGS=-run=TestA": false,
	} {
		got := recipes(t, strings.Fields(args)...)
		if strings.Contains(got, "tools/passed.sh end "+strings.Fields(args)[0]+" ") != want {
			t.Errorf("make %s records its result: %t, want %t", args, !want, want)
		}
	}
}
