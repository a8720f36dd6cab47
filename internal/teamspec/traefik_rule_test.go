package teamspec

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// FuzzTraefikRule compares with Go's parser, which Traefik uses for its rules.
func FuzzTraefikRule(f *testing.F) {
	for _, rule := range []string{"Host(`a`) && Path(`/`) || Path(`/`)", "(Host(`a`, \"b\") || host(`c`)) && !Path(`||`)", `Path("\") && Host("a") || Path(")")`, "!Host(`a`)"} {
		f.Add(rule)
	}
	f.Fuzz(func(t *testing.T, rule string) {
		hosts, ok := hostsOfRule(rule)
		if e, err := parser.ParseExpr(rule); ok && err == nil && mayMatchOthers(e, hosts) {
			t.Errorf("%q is accepted for the hosts %q", rule, hosts)
		}
	})
}

func mayMatchOthers(e ast.Expr, hosts []string) bool {
	switch e := e.(type) {
	case *ast.ParenExpr:
		return mayMatchOthers(e.X, hosts)
	case *ast.BinaryExpr:
		if e.Op == token.LAND {
			return mayMatchOthers(e.X, hosts) && mayMatchOthers(e.Y, hosts)
		}
		return mayMatchOthers(e.X, hosts) || mayMatchOthers(e.Y, hosts)
	case *ast.CallExpr:
		return !strings.EqualFold(fmt.Sprint(e.Fun), "Host") || slices.ContainsFunc(e.Args, func(a ast.Expr) bool { return mayMatchOthers(a, hosts) })
	case *ast.BasicLit:
		host, _ := strconv.Unquote(e.Value)
		return !slices.Contains(hosts, strings.ToLower(host))
	}
	return true
}
