package logs

import (
	"regexp"
	"strings"

	"github.com/skep-project/skep/internal/logline"
)

const (
	// Periods is the number of parts into which a Search divides its time.
	Periods = 90
	// maxKept limits the lines that a Search keeps. Beyond it, the oldest are only counted.
	maxKept = 200
)

// A Query selects the lines that contain a text, whatever the case. The zero value selects all.
type Query struct {
	text    string
	pattern *regexp.Regexp
}

// NewQuery returns the query for a text.
func NewQuery(text string) Query {
	if text == "" {
		return Query{}
	}
	text = strings.ToValidUTF8(text, "\uFFFD")
	return Query{text, regexp.MustCompile("(?i)" + regexp.QuoteMeta(text))}
}

// Matches reports whether q selects a line.
func (q Query) Matches(l Line) bool {
	match := logline.NewMatch(q.text)
	return match.Selects([]byte(l.Text)) || match.Selects(l.written)
}

// Find returns the beginning and the end of each occurrence in a text.
func (q Query) Find(text string) [][]int {
	if q.pattern == nil {
		return nil
	}
	return q.pattern.FindAllStringIndex(text, -1)
}

// A Search counts lines and keeps the last ones that match. The caller sets the first three fields.
type Search struct {
	Query Query
	// From and To are the ends of the time that All and Hits cover, in Unix nanoseconds.
	From, To int64

	// Lines are the last matches, the oldest first. FirstAt is the time of the first of all matches.
	Lines   []Line
	FirstAt int64
	// Read is the number of lines and Matched the number of matches. ByService counts the matches of each service.
	Read, Matched int
	ByService     map[string]int
	// All and Hits count the lines and the matches in each period.
	All, Hits [Periods]int
}

// Add searches more lines.
func (s *Search) Add(lines []Line) {
	for _, l := range lines {
		period := min(max(0, (l.At-s.From)/max(1, (s.To-s.From)/Periods)), Periods-1)
		s.Read++
		s.All[period]++
		if !s.Query.Matches(l) {
			continue
		}
		if s.Matched == 0 {
			s.FirstAt, s.ByService = l.At, map[string]int{}
		}
		s.Matched++
		s.Hits[period]++
		s.ByService[l.Service]++
		s.Lines = append(s.Lines, l)
	}
	s.Lines = s.Lines[max(0, len(s.Lines)-maxKept):]
}
