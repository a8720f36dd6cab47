package summary

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/skep-project/skep/cli/ui/state"
)

// A NodeFailure is a time in which a node was down.
type NodeFailure struct {
	Node         []byte
	Name, Reason string
	// At is when the leader gave the node up. BackAt is 0 if the node has not returned.
	At, BackAt int64
	// LostAt is the last contact with the node, or At if that is not known. Bound says how exact the durations since then are.
	LostAt int64
	Bound  state.Bound
	// Restart is true if the leader never gave the node up, and only found at At that its host had restarted.
	Restart bool
	// Tasks is the number of tasks that ran on other nodes after Took, counted from the last contact. Both are 0 if that is
	// not known.
	Tasks uint64
	Took  time.Duration
}

// Away returns for how long a node that has returned was away: "7 min" or "up to 8 min".
func (f NodeFailure) Away() string { return bounded(time.Duration(f.BackAt-f.LostAt), f.Bound) }

// bounded is Age with a bound. Because Age rounds down, it adds a step to an upper bound.
func bounded(d time.Duration, bound state.Bound) string {
	switch {
	case bound != state.AtMost:
	case d < time.Hour:
		d += time.Minute
	case d < 2*day:
		d += time.Hour
	default:
		d += day
	}
	return bound.Of(Age(d))
}

// NodeFailures returns the failures of nodes, the newest first: those that the managers have stored, and those that only
// the events have.
func NodeFailures(s *state.Swarm) []NodeFailure {
	failures := failuresInEvents(s)
	for _, stored := range s.NodeFailures {
		f := NodeFailure{Node: stored.GetNode(), Name: stored.GetName(), Reason: stored.GetReason(), At: stored.GetMeta().GetCreatedAt(), BackAt: stored.GetBackAt()}
		f.LostAt, f.Bound = s.LastContact(stored.GetLostAt())
		if f.Restart = f.BackAt == stored.GetLostAt(); f.Restart {
			f.At = f.BackAt
		}
		if at := stored.GetReplacedAt(); at != 0 {
			f.Tasks, f.Took = stored.GetTasks(), time.Duration(at-f.LostAt)
		}
		same := slices.IndexFunc(failures, func(e NodeFailure) bool {
			return bytes.Equal(e.Node, f.Node) && stored.GetLostAt() <= e.At && e.At <= f.At
		})
		if same < 0 {
			failures = append(failures, f)
		} else {
			e := &failures[same]
			e.Tasks, e.Took, e.LostAt, e.Bound = f.Tasks, f.Took, f.LostAt, f.Bound
		}
	}
	slices.SortStableFunc(failures, func(a, b NodeFailure) int { return cmp.Compare(b.At, a.At) })
	return failures
}

func failuresInEvents(s *state.Swarm) (failures []NodeFailure) {
	back := map[string]int64{} // the next return of each node
	for _, e := range slices.Backward(s.Events) {
		switch id := string(e.GetId()); {
		case e.Is("node", "ready"):
			back[id] = e.At
		case e.Is("node", "down"):
			failures = append(failures, NodeFailure{Node: e.GetId(), Name: e.GetName(), Reason: e.GetReason(), At: e.At, LostAt: e.At, BackAt: back[id]})
		}
	}
	return failures
}

// recentFailures returns the failures of the last day, the newest first.
func recentFailures(s *state.Swarm) []NodeFailure {
	return state.Where(NodeFailures(s), func(f NodeFailure) bool { return s.Since(f.At) < state.EventAge })
}
