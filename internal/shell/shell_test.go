package shell

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
)

func TestACommandHasTheIDOfANodeUnlessItsNameIsPlain(t *testing.T) {
	x := id.New().String()
	for _, name := range []string{"w3", "DEV-01.example.com", "rack_7", "1", strings.Repeat("a", maxPlain)} {
		if got := NodeRef(name, x); got != name {
			t.Errorf("%q: got %q, want the name", name, got)
		}
	}
	for _, name := range []string{
		"", "w3$(true)", "w3`true`", "a;b", "a b", "a\n", "a'", `a"`, "a|b", "a>b", "a*", "a!", "~", "a=b", "a/b", "..", "-f", "--force", "wörker",
		"self", id.New().String(), strings.Repeat("a", maxPlain+1),
	} {
		if got := NodeRef(name, x); got != x {
			t.Errorf("%q: got %q, want the id", name, got)
		}
	}
}
