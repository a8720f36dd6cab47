package arch

import (
	"go/ast"
	"strings"
	"testing"
	"unicode"
)

// abbreviates reports whether short begins at a word of name, and has only letters of name, in their order.
func abbreviates(short, name string) bool {
	for start, first := range name {
		if start > 0 && !unicode.IsUpper(first) || unicode.ToLower(first) != rune(short[0]) {
			continue
		}
		missing := strings.ToLower(short)
		for _, letter := range strings.ToLower(name[start:]) {
			missing = strings.TrimPrefix(missing, string(letter))
		}
		if missing == "" {
			return true
		}
	}
	return false
}

func TestAnAbbreviationBeginsAtAWord(t *testing.T) {
	for short, want := range map[string]bool{"s": true, "p": true, "sp": true, "svc": true, "planner": true, "d": false, "v": false, "ps": false, "ss": false} {
		if got := abbreviates(short, "servicePlanner"); got != want {
			t.Errorf("%s for servicePlanner: got %t, want %t", short, got, want)
		}
	}
}

// TestReceiversAbbreviateTheirTypes finds the receivers that have kept the former name of a type.
func TestReceiversAbbreviateTheirTypes(t *testing.T) {
	for _, s := range sources(t) {
		for _, decl := range s.file.Decls {
			method, ok := decl.(*ast.FuncDecl)
			if !ok || method.Recv == nil || len(method.Recv.List[0].Names) == 0 {
				continue
			}
			receiver := method.Recv.List[0]
			if name, typ := receiver.Names[0].Name, firstName(receiver.Type); name != "_" && !abbreviates(name, typ) {
				t.Errorf("%s: the receiver %s does not abbreviate its type %s", s.at(receiver), name, typ)
			}
		}
	}
}

// firstName returns the name of a receiver's type, without a star and type parameters.
func firstName(typ ast.Expr) string {
	for node := range ast.Preorder(typ) {
		if name, ok := node.(*ast.Ident); ok {
			return name.Name
		}
	}
	return ""
}
