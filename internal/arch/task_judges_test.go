package arch

import (
	"go/ast"
	"slices"
	"strings"
	"testing"
)

// judgments are the functions with which code can conclude whether a task counts as running.
var judgments = []string{"Available", "IsAvailable", "IsWithdrawn", "InCrashLoop", "EndedByReboot", "ServiceCount", "ViewOf"}

// viewDirs are the packages that show the swarm to users.
var viewDirs = []string{"cli", "manager/control", "manager/stats", "node/metrics"}

func TestViewsLeaveTheJudgmentOfTasksToPackageServicestatus(t *testing.T) {
	used := map[string]bool{}
	for _, s := range sources(t) {
		if s.test || strings.HasSuffix(s.dir, "test") || !slices.ContainsFunc(viewDirs, func(dir string) bool { return within(s.dir, dir) }) {
			continue
		}
		for n := range ast.Preorder(s.file) {
			call, ok := n.(*ast.CallExpr)
			if !ok {
				continue
			}
			if sel, ok := call.Fun.(*ast.SelectorExpr); ok && slices.Contains(judgments, sel.Sel.Name) {
				if used[s.path] = true; taskJudges[s.path] == "" {
					t.Errorf("%s calls %s: read the status of the service, or add the reason to taskJudges", s.at(sel), sel.Sel.Name)
				}
			}
		}
	}
	for path := range taskJudges {
		if !used[path] {
			t.Errorf("%s is in taskJudges, but judges no task", path)
		}
	}
}
