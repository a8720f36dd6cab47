package arch

import (
	"go/ast"
	"strings"
	"testing"
)

// Every command of ctl initialises all packages, so the value of a package variable costs time in each command.
func TestPackageVariablesCompileTheirExpressionsOnFirstUse(t *testing.T) {
	for _, s := range sources(t) {
		if s.test || isTestOnly(s.dir) || strings.HasSuffix(s.dir, "test") {
			continue
		}
		inVariables := map[ast.Node]bool{}
		for _, declaration := range s.file.Decls {
			if _, isFunction := declaration.(*ast.FuncDecl); isFunction {
				continue
			}
			ast.Inspect(declaration, func(n ast.Node) bool {
				inVariables[n] = true
				_, runsLater := n.(*ast.FuncLit)
				return !runsLater
			})
		}
		for use, sel := range selectors(s) {
			switch {
			case use.pkg == "regexp" && use.name == "MustCompile" && inVariables[sel]:
				t.Errorf("%s: each command would compile this expression: use lazy.Regexp", s.at(sel))
			case use.pkg == module+"/internal/lazy" && use.name == "Regexp" && !inVariables[sel]:
				t.Errorf("%s: lazy.Regexp is only for package variables: use regexp.MustCompile", s.at(sel))
			}
		}
	}
}
