package composefile

import (
	"maps"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/dotenv"
)

// FuzzVariables checks that a file .env has the same variables entry by entry as in one piece.
func FuzzVariables(f *testing.F) {
	f.Add("A=1\n# B=\"x\nexport C: 'a\n\\'b' # c\nD=\"$A\\\\\" E=\"\n\"\nF\nG=a\"b\nH=${G:-x}")
	f.Add("A=\"x\nB=1\n")
	discardLogs()
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, "\ufeff") || strings.Contains(text, "$") && len(text) > 200 { // a mark only begins a file, and the whole has no limit
			return
		}
		got := map[string]string{}
		err := new(budget).parseVariables(".env", []byte(text), got, noVariables, incompleteValues{})
		want := map[string]string{}
		wantErr := dotenv.ParseWithFormat(strings.NewReader(text), "", want, dotenv.LookupFn(withVariables(noVariables, want)), dotenv.DotEnv)
		if (err == nil) != (wantErr == nil) || err == nil && !maps.Equal(got, want) {
			t.Errorf("variables %q, %v; want %q, %v", got, err, want, wantErr)
		}
	})
}
