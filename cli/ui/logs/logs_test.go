package logs

import (
	"strings"
	"testing"
	"unicode/utf8"
)

var lines = map[string]string{
	"plain\r":                         "plain",
	"\x1b[1;31merror\x1b[0m: no disk": "error: no disk",
	"bad \xff byte":                   "bad \uFFFD byte",
	`{"status":504,"msg":"too\nslow","path":"/a","why":"no route","empty":""}`: `too\nslow empty="" path=/a status=504 why="no route"`,
	`{"message":"started","at":{"port":80}}`:                                   `started at={"port":80}`,
	`{"level":"info"}`:                                                         `{"level":"info"}`,
	`{"msg":"cut off`:                                                          `{"msg":"cut off`,
}

func TestCleanRemovesColoursAndPutsTheMessageFirst(t *testing.T) {
	for line, want := range lines {
		if got := Clean([]byte(line)); got != want {
			t.Errorf("Clean(%q) = %q, want %q", line, got, want)
		}
	}
}

func TestOnlyWholeWordsMakeAnError(t *testing.T) {
	for text, want := range map[string]bool{"level=ERROR x": true, "panic: x": true, "fatal": true, "0 errors": false, "terror": false} {
		if got := (Line{Text: text}).IsError(); got != want {
			t.Errorf("%q: got %v, want %v", text, got, want)
		}
	}
}

func TestASearchCountsAllMatchesAndKeepsTheLast(t *testing.T) {
	s := Search{Query: NewQuery("A.b"), From: 1000, To: 1000 + 10*Periods}
	for at := range int64(1000) {
		s.Add([]Line{{At: 950 + at, Service: "web", Text: "a.B"}, {At: 950 + at, Service: "db", Text: "axb"}})
	}
	if s.Read != 2000 || s.Matched != 1000 || s.ByService["web"] != 1000 || s.FirstAt != 950 || s.All[1] != 20 || s.Hits[1] != 10 {
		t.Errorf("got %d lines, %d matches from %d on, %v, and %d and %d in a period", s.Read, s.Matched, s.FirstAt, s.ByService, s.All[1], s.Hits[1])
	}
	if len(s.Lines) != maxKept || s.Lines[maxKept-1].At != 1949 {
		t.Errorf("got %d lines up to %v, want the last %d", len(s.Lines), s.Lines[len(s.Lines)-1], maxKept)
	}
}

func FuzzLine(f *testing.F) {
	for line := range lines {
		f.Add([]byte(line), "İ\xff(")
	}
	f.Fuzz(func(t *testing.T, line []byte, query string) {
		text := Clean(line)
		if !utf8.ValidString(text) {
			t.Errorf("Clean(%q) = %q, which is no UTF-8", line, text)
		}
		for _, at := range NewQuery(query).Find(text) {
			if found := text[at[0]:at[1]]; !strings.EqualFold(found, strings.ToValidUTF8(query, "\uFFFD")) {
				t.Errorf("the query %q finds %q", query, found)
			}
		}
	})
}
