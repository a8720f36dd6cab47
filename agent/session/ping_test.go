package session

import (
	"testing"
	"time"
)

// During an election no manager confirms heartbeats. If all agents then opened sessions, each would get all its
// assignments again.
func TestManagerThatAnswersAPingKeepsItsSession(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.start(t)
		old := f.current(t)
		old.set(func() { old.noConfirm = true })
		// The ping ends after 5.25 f at the latest, and the deadline of the next heartbeat is after 6 f.
		time.Sleep(5500 * time.Millisecond)
		if f.Status().Manager != old.entry {
			t.Error("the client has left a manager that answers before a third of the lease")
		}
	})
}
