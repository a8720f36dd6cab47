package arch

import (
	"go/ast"
	"maps"
	"slices"
	"testing"
)

func TestOnlyListedFilesReadPastTheScopeOfATeam(t *testing.T) {
	used := map[string]bool{}
	for _, s := range sources(t) {
		if s.test || !within(s.dir, "manager") || s.dir == "manager/store" {
			continue
		}
		for n := range ast.Preorder(s.file) {
			if call, ok := n.(*ast.CallExpr); ok {
				if method, ok := call.Fun.(*ast.SelectorExpr); ok && method.Sel.Name == "Whole" {
					used[s.path] = true
				}
			}
		}
	}
	if got, want := slices.Sorted(maps.Keys(used)), slices.Sorted(maps.Keys(wholeState)); !slices.Equal(got, want) {
		t.Errorf("Snapshot.Whole is called in %v, and wholeState in layers.go has reasons for %v", got, want)
	}
}
