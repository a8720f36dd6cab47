package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/skep-project/skep/internal/testenv"
)

// resultsOf returns the results of package ca. Each line is a phase with one test: "ACTION TEST [MESSAGE]".
func resultsOf(t *testing.T, lines ...string) results {
	t.Helper()
	dir := fstest.MapFS{}
	for i, line := range lines {
		action, rest, _ := strings.Cut(line, " ")
		name, message, _ := strings.Cut(rest, " ")
		var b bytes.Buffer
		for _, e := range []event{{Action: "output", Output: "    a_test.go:1: " + message + "\n"}, {Action: "output", Output: "--- END\n"}, {Action: action}} {
			e.Package, e.Test = module+"ca", name
			json.NewEncoder(&b).Encode(e)
		}
		dir[fmt.Sprint(i, ".json")] = &fstest.MapFile{Data: b.Bytes()}
	}
	r, err := readResults(dir)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func repositoryWith(exceptions string) fstest.MapFS {
	return fstest.MapFS{
		"ca/a_test.go":          {Data: []byte("package ca\nfunc TestMain() {}\nfunc TestClaim() {}\nfunc Testify() {}")},
		"ca/b_test.go":          {Data: []byte("//go:build forgotten\n\npackage ca\nfunc FuzzB() {}")},
		"ca/testdata/c_test.go": {Data: []byte("package data\nfunc TestData() {}")},
		claimsFile:              {Data: []byte("\n## Claims\n| Claim | Tests |\n| Keys stay `secret` | `node`: `FuzzB`; `ca`: `TestClaim`, `a-b.txtar` |\n")},
		exceptionsFile:          {Data: []byte("# a comment\n" + exceptions)},
	}
}

func TestCIFailsForATestThatNoTierRuns(t *testing.T) {
	const claim, long = "pass TestClaim", " " + testenv.LongReason
	for _, tt := range []struct {
		name                          string
		results                       []string
		exceptions, longPackage, want string
	}{
		{name: "all pass", results: []string{claim, "pass FuzzB"}},
		{name: "one phase skips what another runs", results: []string{claim, "pass FuzzB", "skip FuzzB slow"}},
		{name: "a build tag hides it", results: []string{claim}, want: "ca FuzzB: no phase has started it"},
		{name: "each phase skips it", results: []string{claim, "skip FuzzB later"}, longPackage: "./ca", want: "ca FuzzB: skipped: a_test.go:1: later"},
		{name: "a subtest is skipped", results: []string{claim, "pass FuzzB", "skip FuzzB/x later"}, want: "ca FuzzB/x: skipped"},
		{name: "a long part has it", results: []string{claim, "skip FuzzB" + long, "skip FuzzB slow"}, longPackage: "./ca"},
		{name: "no long part has it", results: []string{claim, "skip FuzzB" + long}, longPackage: "./node", want: "no part"},
		{name: "the list has it", results: []string{claim, "skip FuzzB no"}, exceptions: "ca FuzzB a virtual machine"},
		{name: "the list gives no reason", exceptions: "ca FuzzB", want: "what it needs"},
		{name: "the list is stale", results: []string{claim, "pass FuzzB"}, exceptions: "ca TestGone an image", want: "no such test"},
		{name: "a claim has only a long test", results: []string{"skip TestClaim" + long, "pass FuzzB"}, longPackage: "./ca", want: "no test of \"Keys stay"},
		{name: "a claim has a script", results: []string{"skip TestClaim" + long, "pass FuzzB", "pass TestDaemon/a-b"}, longPackage: "./ca"},
	} {
		err := checkCI(repositoryWith(tt.exceptions), resultsOf(t, tt.results...), []string{tt.longPackage})
		if (err == nil) != (tt.want == "") || !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: error %v, want %q", tt.name, err, tt.want)
		}
	}
}

func TestEachSuiteOfALongPartRunsATest(t *testing.T) {
	err := checkLongPart(repositoryWith(""), resultsOf(t, "pass TestA"), []string{"./ca", "./node"})
	if got := fmt.Sprint(err); !strings.Contains(got, "lost tests (1)") || !strings.Contains(got, "./node: no test") {
		t.Errorf("error %v, want one for ./node", err)
	}
}

func TestCIFailsAfterAFailedPhaseOfMakeTest(t *testing.T) {
	if err := checkPhases([]phase{{name: "quick"}, {name: "lint"}}); err != nil {
		t.Error(err)
	}
	if err := checkPhases([]phase{{name: "quick (FAILED)"}, {name: "lint"}}); !strings.Contains(fmt.Sprint(err), `"quick" has failed`) {
		t.Errorf("error %v, want the failed phase", err)
	}
}

func TestALongPartMaySkipOnlyListedTests(t *testing.T) {
	for line, wantLost := range map[string]bool{"pass TestA": false, "skip TestListed no": false, "skip TestA no": true, "skip TestA " + testenv.LongReason: true} {
		if err := checkLongPart(repositoryWith("ca TestListed an image"), resultsOf(t, line), nil); (err != nil) != wantLost {
			t.Errorf("%s: error %v, want one: %t", line, err, wantLost)
		}
	}
}
