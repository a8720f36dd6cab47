package logline

import "strings"

// MaxMatch limits the bytes of the text of a search. The managers refuse a longer one.
const MaxMatch = 1024

// A Match selects the lines that contain a text, whatever the case. The zero value selects all.
type Match struct{ lower string }

// NewMatch returns the Match for a text.
func NewMatch(text string) Match { return Match{strings.ToLower(text)} }

// Selects reports whether the text is in a line as it was written, or in the result of Readable.
func (m Match) Selects(line []byte) bool {
	if m.lower == "" || strings.Contains(strings.ToLower(string(line)), m.lower) {
		return true
	}
	return differsIfReadable(line) && strings.Contains(strings.ToLower(Readable(line)), m.lower)
}
