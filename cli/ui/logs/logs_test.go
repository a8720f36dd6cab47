package logs

import (
	"strings"
	"testing"
)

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

func FuzzQuery(f *testing.F) {
	f.Add("a İ( b", "İ\xff(")
	f.Fuzz(func(t *testing.T, text, query string) {
		text = strings.ToValidUTF8(text, "\uFFFD")
		for _, at := range NewQuery(query).Find(text) {
			if found := text[at[0]:at[1]]; !strings.EqualFold(found, strings.ToValidUTF8(query, "\uFFFD")) {
				t.Errorf("the query %q finds %q", query, found)
			}
		}
	})
}
