package report

import (
	"slices"

	"github.com/skep-project/skep/internal/lazy"
)

// cutMark matches the text after the place at which a message was cut. A cut can damage a character.
var cutMark = lazy.Regexp(`^(?:[ ?\x{FFFD}]{0,8}…|$)`)

// A valueSet finds values of at least minValue bytes in texts. A search takes logarithmic time, also if many values begin alike.
type valueSet struct {
	values []string
	sorted bool
	// starts has the first minValue bytes of each value. Most places of a text need no other look.
	starts map[string]bool
}

func (s *valueSet) add(value string) {
	if s.starts == nil {
		s.starts = map[string]bool{}
	}
	s.values, s.sorted, s.starts[value[:minValue]] = append(s.values, value), false, true
}

// match returns the length of the longest value with which text begins, or 0. The beginning of a value counts if text was cut there.
func (s *valueSet) match(text string) int {
	if len(text) < minValue || !s.starts[text[:minValue]] {
		return 0
	}
	if !s.sorted {
		slices.Sort(s.values)
		s.values, s.sorted = slices.Compact(s.values), true
	}
	at, _ := slices.BinarySearch(s.values, text)
	shared := 0
	for _, neighbour := range s.values[max(0, at-1):min(at+1, len(s.values))] {
		shared = max(shared, commonLength(neighbour, text))
	}
	if cutMark().MatchString(text[shared:]) {
		return shared
	}
	for text = text[:shared]; len(text) >= minValue; text = text[:commonLength(s.values[at-1], text)] {
		var found bool
		if at, found = slices.BinarySearch(s.values, text); found {
			return len(text)
		}
		if at == 0 {
			break
		}
	}
	return 0
}

// commonLength returns the number of equal bytes at the beginning of a and b.
func commonLength(a, b string) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}
