package main

import (
	"fmt"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

const (
	// exceptionsFile lists the tests that may be skipped in every tier.
	exceptionsFile = "tools/test-exceptions.txt"
	// claimsFile has a row with tests for each claim of the threat model.
	claimsFile = "docs/dev/security-tests.md"
)

// testName matches the functions that "go test" runs, and TestMain.
var testName = regexp.MustCompile(`^(Test|Fuzz)($|\P{Ll})`)

// declaredTests returns the tests in the sources, whatever module and build tags they have.
func declaredTests(repository fs.FS) ([]test, error) {
	var all []test
	err := fs.WalkDir(repository, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && hasNoPackages(name):
			return fs.SkipDir
		case !strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(repository, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ParseComments)
		if err != nil {
			return err
		}
		for _, function := range testFunctions(file) {
			all = append(all, test{path.Dir(name), function})
		}
		return nil
	})
	return all, err
}

// hasNoPackages reports whether a directory has only data or code of others, such as a cache inside the clone.
func hasNoPackages(dir string) bool {
	name := path.Base(dir)
	return dir != "." && name[0] == '.' || strings.Contains(name, "@") || slices.Contains([]string{"bin", "node_modules", "testdata"}, name)
}

func testFunctions(file *ast.File) []string {
	var names []string
	for _, d := range file.Decls {
		if f, ok := d.(*ast.FuncDecl); ok && f.Recv == nil && testName.MatchString(f.Name.Name) {
			names = append(names, f.Name.Name)
		}
	}
	for _, e := range doc.Examples(file) {
		if e.Output != "" {
			names = append(names, "Example"+e.Name)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == "TestMain" })
}

func readExceptions(repository fs.FS) (map[test]bool, error) {
	text, err := fs.ReadFile(repository, exceptionsFile)
	if err != nil {
		return nil, err
	}
	all := map[test]bool{}
	for line := range strings.Lines(string(text)) {
		switch words := strings.Fields(line); {
		case len(words) == 0 || line[0] == '#':
		case len(words) < 3:
			return nil, fmt.Errorf("%s: line %q: want a package, a test and what it needs", exceptionsFile, line)
		default:
			all[test{words[0], words[1]}] = true
		}
	}
	return all, nil
}

// A claim is a row of claimsFile.
type claim struct {
	text  string
	tests []test
}

var (
	claimRow = regexp.MustCompile("(?m)^\\| (.+) \\| (`.+) \\|$")
	// A row names a package before its tests and scripts: `ca`: `TestA`, `FuzzB`; `integration/cli`: `root.txtar`.
	quotedName = regexp.MustCompile("`([^`]+)`(:?)")
)

func readClaims(repository fs.FS) ([]claim, error) {
	text, err := fs.ReadFile(repository, claimsFile)
	if err != nil {
		return nil, err
	}
	_, section, _ := strings.Cut(string(text), "\n## Claims\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var all []claim
	for _, row := range claimRow.FindAllStringSubmatch(section, -1) {
		c, pkg := claim{text: row[1]}, ""
		for _, m := range quotedName.FindAllStringSubmatch(row[2], -1) {
			if script, ok := strings.CutSuffix(m[1], ".txtar"); ok {
				c.tests = append(c.tests, test{pkg, "TestDaemon/" + script})
			} else if m[2] == ":" {
				pkg = m[1]
			} else {
				c.tests = append(c.tests, test{pkg, m[1]})
			}
		}
		all = append(all, c)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s: no table under the heading Claims", claimsFile)
	}
	return all, nil
}
