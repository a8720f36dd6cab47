package composefile_test

import (
	"fmt"
	"strings"
	"testing"
)

// noBreak replaces each ~ by a no-break space.
func noBreak(text string) string { return strings.ReplaceAll(text, "~", "\u00a0") }

func TestANoBreakSpaceAfterAColonIsNamedAsTheCause(t *testing.T) {
	t.Parallel()
	for settings, line := range map[string]int{
		"    environment: {A:~1}\n":                      4,
		"    environment:\n      A: ~1\n":                5,
		"    env_file:\n      - path:~web.env\n":         5,
		"    ports:\n      - target:~80\n":               5,
		"    volumes:\n      - /a\n      - target:~/b\n": 6,
		"    command:\n      -~run\n":                    5,
		"  db:~\n\n\n    image: x\n":                     4,
		"    labels:\n      a:~b\n\n\n      d: e\n":      5,
	} {
		_, err := read(t, map[string]string{"shop.yml": noBreak("services:\n  web:\n    image: x\n" + settings)})
		if want := fmt.Sprintf("shop.yml: line %d: a no-break space", line); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: error %v, want %s", settings, err, want)
		}
	}
}

func TestATextCanContainNoBreakSpaces(t *testing.T) {
	t.Parallel()
	_, p := project(t, map[string]string{"shop.yml": noBreak(`services:
  web:
    image: x
    command: ["Note:~1"]
    environment:
      - TITLE=Note:~2
    labels:
      title: Note:~3
`)})
	web := p.Services["web"]
	if got, want := web.Command[0]+*web.Environment["TITLE"]+web.Labels["title"], noBreak("Note:~1Note:~2Note:~3"); got != want {
		t.Errorf("texts %q, want %q", got, want)
	}
}
