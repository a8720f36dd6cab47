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

// The leases that a new leader gives begin at most leasesBefore before its event, and at most leasesAfter after it.
const (
	leasesBefore = 5 * time.Second
	leasesAfter  = time.Second
)

// A blackout is a time in which no manager with a quorum has answered a session. to is 0 while it lasts.
type blackout struct{ from, to int64 }

// maxBlackouts limits those that a session remembers. Beyond it, the oldest are dropped.
const maxBlackouts = 100

// noteBlackout records the beginning or the end of a blackout. before are the facts before the last search.
func (f *facts) noteBlackout(before *facts) {
	last := len(f.blackouts) - 1
	switch {
	case before.contact == Live && before.clock != 0 && f.contact != Live:
		f.blackouts = append(slices.Clone(f.blackouts[max(0, last+2-maxBlackouts):]), blackout{from: f.now() - int64(f.silence)})
	case f.contact == Live && last >= 0 && f.blackouts[last].to == 0:
		f.blackouts = append(slices.Clone(f.blackouts[:last]), blackout{f.blackouts[last].from, f.now()})
	}
}

// isFirstLeader reports whether e is the event of a leader that has seen no leader before itself, because it has just started.
func (e Event) isFirstLeader() bool {
	return e.Is("node", "leader") && e.Attribute("leader.old") == ""
}

// Leaderless returns for how long the swarm had no leader before the event of a new one. A leader that has just started does not
// know that, but the Watcher can have seen it. The result is 0 if neither knows, for an ordinary election, and for another event.
func (s *Swarm) Leaderless(e Event) time.Duration {
	if d, err := time.ParseDuration(e.Attribute("leaderless")); err == nil {
		return d
	}
	for _, b := range s.blackouts {
		if e.isFirstLeader() && b.from < e.At && e.At <= b.to+int64(leasesBefore) {
			return time.Duration(e.At - b.from)
		}
	}
	return 0
}

// LastContact corrects the time at which the managers have recorded the loss of a node. A new leader gives each node a new
// lease. So for a node that was lost while the swarm had no leader, the managers record the end of that period.
func (s *Swarm) LastContact(recorded int64) (int64, Bound) {
	for _, e := range slices.Backward(s.Events) {
		if after := time.Duration(recorded - e.At); after < -leasesBefore || after > leasesAfter || !e.Is("node", "leader") {
			continue
		}
		if without := s.Leaderless(e); without > 0 {
			return min(recorded, e.At-int64(without)), AtMost
		}
		if e.isFirstLeader() {
			return recorded, AtLeast
		}
	}
	return recorded, Exactly
}
