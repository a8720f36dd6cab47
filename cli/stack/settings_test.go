package stack

import (
	"slices"
	"testing"
)

func TestDiffQuotesEveryTextWithControlCharacters(t *testing.T) {
	t.Parallel()
	a := action{sign: "~", object: "config a\x1b[2J", notes: []string{"needs\r--force"}, differences: compare(
		settings{"labels.changed": "a\u202eb", "labels.removed": "\x9b2J"},
		settings{"labels.changed": "a\n+ service b", "labels.key\a": "plain", "labels.text": `größer "als" \n`, "environment.A\x1b": "secret"},
	)}
	want := []string{
		`~ "config a\x1b[2J"`,
		`    + "environment.A\x1b"`,
		`    ~ labels.changed: "a\u202eb" -> "a\n+ service b"`,
		`    + "labels.key\a": plain`,
		`    - labels.removed: "\x9b2J"`,
		`    + labels.text: größer "als" \n`,
		`    ! "needs\r--force"`,
	}
	if got := a.diffLines(); !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}
