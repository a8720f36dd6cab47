package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

func TestOnlyConditionsWithoutATestAreListed(t *testing.T) {
	testenv.Slow(t)
	dir := t.TempDir()
	for name, text := range map[string]string{
		"go.mod":    "module m\ngo 1.26",
		"m.go":      "package m\nfunc f(a, b, c, d bool) bool { switch { case a && b, c, d: return true }; return false }",
		"m_test.go": `package m; import "testing"; func Test(t *testing.T) { if f(false, true, false, false) || !f(false, false, true, false) { t.Fail() } }`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var out strings.Builder
	file := filepath.Join(dir, "m.go")
	err := run(t.Context(), []string{file}, "", &out)
	if got, want := strings.ReplaceAll(out.String(), file, ""), ":2:57: || d\n:2:51: && b\n"; got != want || err == nil {
		t.Errorf("got %q, %v; want %q and an error", got, err, want)
	}
}
