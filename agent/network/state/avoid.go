package state

import (
	"maps"
	"slices"

	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/internal/id"
)

// NodesWithTasks returns the peers that have a task of the state. s may be nil.
func (s *State) NodesWithTasks() map[overlay.Number]none {
	nodes := map[overlay.Number]none{}
	if s == nil {
		return nodes
	}
	for _, r := range s.Tasks {
		if n := r.Value.Node; s.Peers[n].IsValid() {
			nodes[n] = none{}
		}
	}
	return nodes
}

// NodesToSurvey returns the peers on which this node reports to the managers: its neighbors, and up to limit also the nodes in
// withTasks. Of too many, it takes those whose numbers follow its own, so that each of them has reporters. Managers that
// send no neighbors use no reports. s may be nil.
func (s *State) NodesToSurvey(withTasks map[overlay.Number]none, limit int) map[overlay.Number]none {
	if s == nil || len(s.Neighbors) == 0 {
		return nil
	}
	others := slices.Sorted(maps.Keys(withTasks))
	next, _ := slices.BinarySearch(others, s.Self)
	nodes := map[overlay.Number]none{}
	for _, n := range slices.Concat(s.Neighbors, others[next:], others[:next]) {
		if len(nodes) < limit {
			nodes[n] = none{}
		}
	}
	return nodes
}

// Avoiding returns the state in which the tasks of silent nodes are not ready. A task stays as it is unless others answer in each
// of its networks: it may only be slow, and its clients have nothing better. That does not hold for a stale node.
// attached has the local tasks with a container.
func (s *State) Avoiding(silent map[overlay.Number]overlay.Outage, attached map[id.ID]bool) *State {
	if len(silent) == 0 {
		return s
	}
	served := map[Membership]bool{}
	for _, r := range s.Tasks {
		_, isSilent := silent[r.Value.Node]
		if answers := attached[r.ID] || s.Peers[r.Value.Node].IsValid() && !isSilent; answers && r.Value.Ready {
			for _, m := range r.Value.memberships() {
				served[m] = true
			}
		}
	}
	changes := map[id.ID]*Task{}
	for _, r := range s.Tasks {
		outage, isSilent := silent[r.Value.Node]
		if outage.Stale || isSilent && !slices.ContainsFunc(r.Value.memberships(), func(m Membership) bool { return !served[m] }) {
			t := *r.Value
			t.Ready, t.Avoided, t.Lost, t.source = false, true, outage.Lost, nil
			changes[r.ID] = &t
		}
	}
	return s.WithTasks(changes)
}

// memberships returns the groups of backends to which a task belongs. That of the published ports has no network.
func (t Task) memberships() (groups []Membership) {
	for _, a := range t.Attachments {
		groups = append(groups, Membership{Service: t.Service, Network: a.Network})
	}
	if t.Published.IsValid() {
		groups = append(groups, Membership{Service: t.Service})
	}
	return groups
}
