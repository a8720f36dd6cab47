package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/skep-project/skep/internal/testenv"
)

// root is the path of the module's root folder from this package.
const root = "../../.."

// output runs a command in dir. The variables of a calling git or make do not reach it: they would lead it into
// the caller's repository.
func output(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	testenv.Need(t, "make", "git")
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = dir
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "GIT_") || strings.HasPrefix(v, "MAKE") })
	cmd.Env = append(cmd.Env, "GIT_CONFIG_GLOBAL="+os.DevNull, "GOWORK=off")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, &stderr)
	}
	return string(out)
}

// recipes returns the commands that make would run in a fresh clone.
func recipes(t *testing.T, args ...string) string {
	t.Helper()
	return output(t, root, "make", append([]string{"--dry-run", "--always-make"}, args...)...)
}

func TestTheLinterWaitsForThatOfAnotherRun(t *testing.T) {
	if got := recipes(t, "lint"); !strings.Contains(got, " run --allow-serial-runners ") {
		t.Errorf("the linter gives up after five seconds if another one runs:\n%s", got)
	}
}

func TestTestsOfTheRuntimeFindContainerdInAFreshClone(t *testing.T) {
	for _, args := range [][]string{{"machine"}, {"unit-machine"}, {"test-packages", "PACKAGES=agent/containerd/supervisor"}} {
		before, _, found := strings.Cut(recipes(t, args...), " ./agent/containerd/supervisor")
		if !found || !regexp.MustCompile(`/containerd .* install .* bin/`).MatchString(before) {
			t.Errorf("make %q does not install bin/containerd before the tests:\n%s", args, before)
		}
	}
}

func TestAPhaseFailsWithItsCommandAndStoresItsTimes(t *testing.T) {
	dir := t.TempDir()
	got := output(t, root, "sh", "-c", `make --keep-going RESULTS="$0" --file Makefile --file - bad good 2>&1 <<'END' || echo "make has failed"
bad: ; $(call phase,first,echo to stderr >&2 && false && echo too far)
good: ; $(call phase,second,echo to stdout)
END`, dir)
	if !regexp.MustCompile(`(?s)to stderr\n== first \(FAILED\).*to stdout\n== second: .*make has failed`).MatchString(got) {
		t.Errorf("the output lacks that of a command, or the failure:\n%s", got)
	}
	if phases, err := readPhases(os.DirFS(dir)); len(phases) != 2 || phases[0].name != "first (FAILED)" || phases[1].name != "second" {
		t.Errorf("stored phases %v, %v; want the failed first and the second", phases, err)
	}
}

func TestGoReusesNoResultOfTestsThatUseTheMachine(t *testing.T) {
	got := strings.Fields(output(t, root, "tools/machine-packages.sh"))
	for pkg, want := range map[string]bool{
		"./internal/tarcopy":            true, // states a need
		"./agent/containerd/supervisor": true, // states it through a helper
		"./manager/backup":              true, // runs a program
		"./internal/id":                 false,
	} {
		if slices.Contains(got, pkg) != want {
			t.Errorf("%s runs each time: %t, want %t", pkg, !want, want)
		}
	}
}

func TestTheProgressOfABuildEndsAtAllPackagesAndKeepsErrors(t *testing.T) {
	got := output(t, root, "sh", "-c", `printf 'a/b\nunlisted\nc.go:1: undefined: x\nc\nc\n' | tools/progress.sh a/b c c`)
	want := `^Compiling 2 packages.*\n 50 %  1 of 2 .*\nc.go:1: undefined: x\n100 %  2 of 2 .*\n$`
	if !regexp.MustCompile(want).MatchString(got) {
		t.Errorf("got:\n%swant %s", got, want)
	}
}

func TestChangedRunsEveryCheckOfTheSources(t *testing.T) {
	// Make runs lines with $(MAKE) even in a dry run, so the test reads the recipe from make's database.
	_, recipe, _ := strings.Cut(recipes(t, "--print-data-base", "help"), "\nchanged:")
	recipe, _, _ = strings.Cut(recipe, "\n\n")
	if !strings.Contains(recipe, "$(SOURCE_CHECKS) ") {
		t.Errorf("make changed leaves out checks of the sources:\n%s", recipe)
	}
	got := recipes(t, "--eval=.SECONDEXPANSION:", "--eval=sources: $$(SOURCE_CHECKS)", "sources")
	for _, check := range []string{"/golangci-lint run ", "/buf lint", "tools/proto-current.sh ", " mod tidy -diff "} {
		if !strings.Contains(got, check) {
			t.Errorf("the checks of the sources do not run %q", check)
		}
	}
}

func TestAChangedFileSelectsTheTestsThatReadIt(t *testing.T) {
	script, err := filepath.Abs(root + "/tools/changed.sh")
	if err != nil {
		t.Fatal(err)
	}
	repository := t.TempDir()
	if err := os.CopyFS(repository, fstest.MapFS{
		"go.mod":                    {Data: []byte("module m\n")},
		"cli/a.go":                  {Data: []byte("package cli\n")},
		"internal/arch/a.go":        {Data: []byte("package arch\n")},
		"integration/cli/a_test.go": {Data: []byte("package cli\n")},
		"integration/cli/testdata/daemon/a.txtar": {Data: []byte("guide scripted.md\n")},
		"reader/a_test.go":                        {Data: []byte("package reader // reads read.md\n")},
		"packaging/a.go":                          {Data: []byte("package packaging\n")},
		"installer/a_test.go":                     {Data: []byte("package installer\nimport _ \"m/packaging\"\n")},
		"integration/lab/deb/a_test.go":           {Data: []byte("package deb\n")},
		"tools/release/go.mod":                    {Data: []byte("module release\n")},
		"reader/testdata/a":                       {},
		"tools/cfssl/go.mod":                      {Data: []byte("module cfssl\n")},
	}); err != nil {
		t.Fatal(err)
	}
	output(t, repository, "git", "init")
	output(t, repository, "git", "add", ".")
	output(t, repository, "git", "-c", "user.name=a", "-c", "user.email=a@example.org", "commit", "-m", "first")
	for file, want := range map[string]string{
		"read.md":             "m/cli m/internal/arch m/reader",
		"scripted.md":         "m/cli m/integration/cli m/internal/arch",
		"unread.md":           "m/cli m/internal/arch",
		"reader/testdata/é":   "m/internal/arch m/reader",
		"packaging/a.service": "m/installer m/integration/lab/deb m/internal/arch m/packaging",
		"tools/release/a.go":  "m/integration/lab/deb m/internal/arch",
		"tools/cfssl/go.sum":  "m/integration/cli m/internal/arch",
	} {
		if err := os.WriteFile(filepath.Join(repository, file), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(strings.Fields(output(t, repository, script, "HEAD")), " "); got != want {
			t.Errorf("%s selects %s, want %s", file, got, want)
		}
		if got := output(t, repository, script, "--own", "HEAD"); (got == "./tools/release\n") != strings.HasSuffix(file, ".go") {
			t.Errorf("%s changes the code of %q", file, got)
		}
		output(t, repository, "git", "clean", "--force")
	}
}

func TestTheEndOfTheFuzzingTimeIsNotAFailure(t *testing.T) {
	for cause, want := range map[string]string{"context deadline exceeded": "passed", "a_test.go:1: wrong": "failed"} {
		// Go prints the progress to standard error, so the failure is the first line of the output.
		script := "#!/bin/sh\n[ $1 = -test.list ] && exec echo FuzzA\nprintf '%s\\n' '--- FAIL: FuzzA (3.00s)' '    " + cause + "' FAIL\nexit 1\n"
		got := output(t, root, "sh", "-c", `printf %s "$1" >$0 && chmod +x $0 && tools/fuzz.sh within 1x $0 && printf passed || printf failed`, t.TempDir()+"/test", script)
		if !strings.HasSuffix(got, want) {
			t.Errorf("%s: got %q, want %s", cause, got, want)
		}
	}
}
