package logline

import (
	"strings"
	"testing"
	"unicode/utf8"
)

var readableLines = map[string]string{
	"plain\r":                         "plain",
	"\x1b[1;31merror\x1b[0m: no disk": "error: no disk",
	"bad \xff byte":                   "bad \uFFFD byte",
	`{"status":504,"msg":"too\nslow","path":"/a","why":"no route","empty":""}`: `too\nslow empty="" path=/a status=504 why="no route"`,
	`{"message":"started","at":{"port":80}}`:                                   `started at={"port":80}`,
	`{"level":"info"}`:                                                         `{"level":"info"}`,
	`{"msg":"cut off`:                                                          `{"msg":"cut off`,
}

func TestReadableRemovesColoursAndPutsTheMessageFirst(t *testing.T) {
	for line, want := range readableLines {
		if got := Readable([]byte(line)); got != want {
			t.Errorf("Readable(%q) = %q, want %q", line, got, want)
		}
	}
}

func TestAMatchFindsTheTextAsWrittenAndAsShown(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		text, line string
		want       bool
	}{
		{"", "any", true},
		{"TimeOut", "a TIMEOUT", true},
		{"ärger", "ÄRGER", true},
		{"a.b", "axb", false},
		{"error: no", "\x1b[31merror\x1b[0m: no disk", true},
		{"status=504", `{"msg":"slow","status":504}`, true},
		{`"status":504`, `{"msg":"slow","status":504}`, true},
		{"jürgen/a", `{"msg":"in","user":"J\u00fcrgen\/a"}`, true},
		{"0\uFFFD0", "0\xe5\xe50", true},
		{"status=500", `{"msg":"slow","status":504}`, false},
	} {
		if got := NewMatch(c.text).Selects([]byte(c.line)); got != c.want {
			t.Errorf("%q in %q: got %v, want %v", c.text, c.line, got, c.want)
		}
	}
}

func FuzzReadable(f *testing.F) {
	for line := range readableLines {
		f.Add([]byte(line))
	}
	f.Fuzz(func(t *testing.T, line []byte) {
		text := Readable(line)
		if !utf8.ValidString(text) {
			t.Errorf("Readable(%q) = %q, which is no UTF-8", line, text)
		}
		if !NewMatch(strings.ToLower(text)).Selects(line) {
			t.Errorf("a search for %q does not find the line %q", text, line)
		}
	})
}
