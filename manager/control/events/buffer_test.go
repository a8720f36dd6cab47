package events

import (
	"strings"
	"testing"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestAFewLargeEventsPushOutTheOldestOnes(t *testing.T) {
	t.Parallel()
	var b Buffer
	large := &Entry{Event: &controlv1.Event{Attributes: map[string]string{"text": strings.Repeat("x", maxBytes/5*2)}}}
	for index := uint64(1); index <= 5; index++ {
		b.append([]bufferedEvent{{index: index, entry: large}})
	}
	if floor, kept := b.After(0).Floor, len(b.After(3).Entries); floor != 3 || kept != 2 {
		t.Errorf("the buffer has dropped the events up to %d, and has %d; want 3 and 2", floor, kept)
	}
}
