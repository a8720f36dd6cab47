package arch

import (
	"go/ast"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	// securityTestsPage states each security claim in a row of a table, with its tests.
	securityTestsPage = "docs/dev/security-tests.md"
	// claimsHeading begins the claims on securityTestsPage.
	claimsHeading = "## Claims"
)

// securityTestsPage names a test in backquotes, after its package or after another test of that
// package: `ca`: `TestA`, `TestB`; `agent`: `FuzzC`.
var (
	quoted     = regexp.MustCompile("`([^`]+)`")
	testName   = regexp.MustCompile(`^(Test|Fuzz)[A-Z]\w*$`)
	scriptName = regexp.MustCompile(`^[a-z]+\.txtar$`)
)

// claim is a test that the page names, with its package. dir is "" if the line names no
// package before the test.
type claim struct{ dir, name string }

// parseClaims returns the tests that text names.
func parseClaims(text string, isDir func(string) bool) []claim {
	var out []claim
	for line := range strings.Lines(text) {
		dir := ""
		for _, m := range quoted.FindAllStringSubmatch(line, -1) {
			switch word := m[1]; {
			case testName.MatchString(word) || scriptName.MatchString(word):
				out = append(out, claim{dir, word})
			case strings.Contains(word, "/") && isDir(word) || !strings.ContainsAny(word, " ./-") && isDir(word):
				dir = word
			}
		}
	}
	return out
}

// TestThreatModelTestsExist checks that every test on securityTestsPage exists in the named
// package.
func TestThreatModelTestsExist(t *testing.T) { checkNamedTests(t, securityTestsPage, 50) }

func TestTheTestsOfTheWorkForTeamsExist(t *testing.T) {
	checkNamedTests(t, "docs/dev/work-for-teams.md", 20)
}

// checkNamedTests checks that a page names at least some tests, and that each exists in its package.
func checkNamedTests(t *testing.T, page string, least int) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, page))
	if err != nil {
		t.Fatal(err)
	}
	tests := map[string][]string{} // test name → packages that contain it
	for _, s := range sources(t) {
		for _, d := range s.file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && s.test && f.Recv == nil && testName.MatchString(f.Name.Name) {
				tests[f.Name.Name] = append(tests[f.Name.Name], s.dir)
			}
		}
	}
	all := parseClaims(string(text), isRepositoryDir)
	if len(all) < least {
		t.Errorf("%s names %d tests, want at least %d", page, len(all), least)
	}
	for _, c := range all {
		switch in := tests[c.name]; {
		case scriptName.MatchString(c.name):
			if found, err := filepath.Glob(filepath.Join(root, c.dir, "testdata", "*", c.name)); err != nil || len(found) != 1 {
				t.Errorf("%s: package %q has no test script %s", page, c.dir, c.name)
			}
		case c.dir == "":
			t.Errorf("%s: no package before test %s, which is in %v", page, c.name, in)
		case !slices.Contains(in, c.dir):
			t.Errorf("%s: package %s has no test %s, which is in %v", page, c.dir, c.name, in)
		}
	}
}

func TestEachSecurityClaimNamesATest(t *testing.T) {
	rows := claimRow.FindAllString(pageSection(t, securityTestsPage, claimsHeading), -1)
	if len(rows) == 0 {
		t.Fatalf("%s has no claims", securityTestsPage)
	}
	for _, row := range rows {
		if !strings.HasPrefix(row, "| Claim |") && len(parseClaims(row, isRepositoryDir)) == 0 {
			t.Errorf("%s names no test in %q", securityTestsPage, row)
		}
	}
}

// claimRow matches a row of a table, including the header.
var claimRow = regexp.MustCompile(`(?m)^\| .+ \|$`)

// pageSection returns the text between a heading of the second level and the next one.
func pageSection(t *testing.T, page, title string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, page))
	if err != nil {
		t.Fatal(err)
	}
	_, section, found := strings.Cut(string(text), "\n"+title+"\n")
	if !found {
		t.Fatalf("%s has no section %q", page, title)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	return section
}

func isRepositoryDir(name string) bool {
	info, err := os.Stat(filepath.Join(root, name))
	return err == nil && info.IsDir()
}

func TestParseClaims(t *testing.T) {
	got := parseClaims("| what `ctl user rm` does | `ca`: `TestA`, `FuzzB`; `manager/identity`: `TestC` |\nso (`TestD`) and `integration/cli`: `audit.txtar`\n",
		func(s string) bool { return slices.Contains([]string{"ca", "manager/identity", "integration/cli"}, s) })
	want := []claim{{"ca", "TestA"}, {"ca", "FuzzB"}, {"manager/identity", "TestC"}, {"", "TestD"}, {"integration/cli", "audit.txtar"}}
	if !slices.Equal(got, want) {
		t.Errorf("parsed %v, want %v", got, want)
	}
}
