package arch

import (
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// searches lists the functions of strings and bytes that look for their second argument.
var searches = []string{"Contains", "Cut", "CutPrefix", "CutSuffix", "HasPrefix", "HasSuffix", "Index", "LastIndex"}

// prose matches a word beside a space, which names, paths and separators do not have.
var prose = regexp.MustCompile(`[a-z]{2}:? | [a-z]{2}`)

// The test sees only literals. It accepts a named constant, which the writer can share, and regular expressions.
func TestOnlyListedFilesSearchTextsForWords(t *testing.T) {
	used := map[string]bool{}
	for _, s := range sources(t) {
		supportsTests := isTestOnly(s.dir) || strings.HasSuffix(s.dir, "test")
		if s.test || supportsTests || s.dir == "internal/phrase" {
			continue
		}
		for n := range ast.Preorder(s.file) {
			words := searchedWords(n)
			if words == "" {
				continue
			}
			used[s.path] = true
			if foreignTexts[s.path] == "" {
				t.Errorf("%s searches for %s: decide on a field or a kind of error; if Skep does not write the text, add the file to foreignTexts", s.at(n), words)
			}
		}
	}
	for path := range foreignTexts {
		if !used[path] {
			t.Errorf("%s is in foreignTexts, but searches for no words", path)
		}
	}
}

// searchedWords returns the literal with prose that n searches for, or "" if n is no such call.
func searchedWords(n ast.Node) string {
	call, ok := n.(*ast.CallExpr)
	if !ok || len(call.Args) != 2 {
		return ""
	}
	function, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || !slices.Contains(searches, function.Sel.Name) {
		return ""
	}
	if pkg, ok := function.X.(*ast.Ident); !ok || pkg.Name != "strings" && pkg.Name != "bytes" {
		return ""
	}
	for part := range ast.Preorder(call.Args[1]) {
		if literal, ok := part.(*ast.BasicLit); ok && literal.Kind == token.STRING && prose.MatchString(literal.Value) {
			return literal.Value
		}
	}
	return ""
}
