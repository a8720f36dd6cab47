package state

import (
	"slices"
	"time"
)

// A Bound says how a measured duration relates to the true one.
type Bound int

// The values of Bound.
const (
	Exactly Bound = iota
	// AtMost means that the duration includes a whole period without a leader, in which nobody recorded the loss.
	AtMost
	// AtLeast means that it lacks such a period, whose length is not known.
	AtLeast
)

// Of returns the text of a duration with its bound: "up to 7 min".
func (b Bound) Of(duration string) string {
	return [...]string{Exactly: "", AtMost: "up to ", AtLeast: "at least "}[b] + duration
}

// leaseStart is the longest time between the event of a new leader and the beginning of the leases that it gives.
const leaseStart = 2 * time.Second

// Leaderless returns for how long the swarm had no leader before the event of a new one. It returns 0 for another event, for an
// ordinary election, and if the new leader was not running during that time.
func (e Event) Leaderless() time.Duration {
	d, _ := time.ParseDuration(e.Attribute("leaderless")) // 0 without the attribute
	return d
}

// LastContact corrects the time at which the managers have recorded the loss of a node. A new leader gives each node a new
// lease. So for a node that was lost while the swarm had no leader, the managers record the end of that period.
func (s *Swarm) LastContact(recorded int64) (int64, Bound) {
	for _, e := range slices.Backward(s.Events) {
		if !e.Is("node", "leader") || time.Duration(recorded-e.At).Abs() > leaseStart {
			continue
		}
		if without := e.Leaderless(); without > 0 {
			return min(recorded, e.At-int64(without)), AtMost
		}
		if e.Attribute("leader.old") == "" { // it has just started, and has seen no leader before itself
			return recorded, AtLeast
		}
	}
	return recorded, Exactly
}
