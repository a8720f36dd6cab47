package state_test

import (
	"testing"
	"time"

	"github.com/skep-project/skep/cli/ui/state"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// FuzzLeaderless checks that no attribute moves the last contact with a node to a later time.
func FuzzLeaderless(f *testing.F) {
	for _, text := range []string{"7m0s", "", "-5s", "soon", "2562047h"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		const recorded = int64(time.Hour)
		e := &controlv1.Event{Type: "node", Action: "leader", Attributes: map[string]string{"leaderless": text}}
		s := &state.Swarm{Events: []state.Event{{Event: e, At: recorded + int64(time.Second)}}}
		if got, _ := s.LastContact(recorded); got > recorded {
			t.Errorf("%q moves the last contact from %d to %d", text, recorded, got)
		}
	})
}
