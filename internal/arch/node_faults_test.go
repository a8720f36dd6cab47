package arch

import (
	"go/ast"
	"slices"
	"strings"
	"testing"
)

// faultGetters are the methods that return a field behind the faults of a node.
var faultGetters = []string{"GetConditions", "GetDataPathFault", "GetHostProblems", "GetLogDiskFault", "GetNetworkFault", "GetPromotionFault", "GetTwinBoot", "GetUnlockKeySave"}

func TestOnlyListedCodeReadsTheFieldsBehindTheFaultsOfANode(t *testing.T) {
	used := map[string]bool{}
	for _, s := range sources(t) {
		supportsTests := isTestOnly(s.dir) || strings.HasSuffix(s.dir, "test")
		if s.test || supportsTests {
			continue
		}
		for n := range ast.Preorder(s.file) {
			sel, ok := n.(*ast.SelectorExpr)
			if !ok || !slices.Contains(faultGetters, sel.Sel.Name) {
				continue
			}
			reader := faultReaderOf(s)
			if used[reader] = true; reader == "" {
				t.Errorf("%s calls %s: use package nodefault, or add the reason to faultReaders", s.at(sel), sel.Sel.Name)
			}
		}
	}
	for reader := range faultReaders {
		if !used[reader] {
			t.Errorf("%s is in faultReaders, but reads no such field", reader)
		}
	}
}

// faultReaderOf returns the key of faultReaders that covers a file, or "".
func faultReaderOf(s source) string {
	for reader := range faultReaders {
		if s.path == reader || within(s.dir, reader) {
			return reader
		}
	}
	return ""
}
