package events

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	dockerfilter "github.com/skep-project/skep/cli/dockerapi/filter"
)

// A Position is a time or a position in the event stream, after an index.
type Position struct {
	// At is Unix nanoseconds, at least 1.
	At int64
	// Index is used instead of At if Indexed is set.
	Index   uint64
	Indexed bool
}

// ParsePosition parses an index ("@123"), or a time as Docker's commands accept it.
func ParsePosition(text string, now time.Time) (Position, error) {
	if digits, ok := strings.CutPrefix(text, "@"); ok {
		index, err := strconv.ParseUint(digits, 10, 64)
		if err != nil {
			return Position{}, errors.New("want an index after @, for example @123")
		}
		return Position{Index: index, Indexed: true}, nil
	}
	at, err := dockerfilter.ParseTime(text, now)
	if err != nil {
		return Position{}, fmt.Errorf("%w, or an index (@123)", err)
	}
	return Position{At: at}, nil
}
