package orchestrate

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// FailureWindow is the time for which a failure counts against a node. A rejection also counts until a task of
	// its slot has run.
	FailureWindow = 5 * time.Minute
	// failureLimit is the number of failures that make a node a last choice. One rejection does that too.
	failureLimit = 5
	// maxFailedNodes limits the nodes in a memory. The oldest failure is forgotten.
	maxFailedNodes = 16
)

// failures returns the failures that t remembers, and its own. The caller must not change them.
func (t *Task) failures() []*modelv1.TaskFailures {
	if !t.endedByItself() || t.Observed == taskstate.Complete {
		return t.recentFailures()
	}
	own := &modelv1.TaskFailures{Node: t.Node.Bytes(), Count: 1, At: t.ObservedAt, Rejected: t.Observed == taskstate.Rejected}
	var all []*modelv1.TaskFailures
	for _, f := range t.recentFailures() {
		if !bytes.Equal(f.GetNode(), own.GetNode()) {
			all = append(all, f)
		} else if !expired(f, own.GetAt()) {
			own.Count += f.GetCount()
		}
	}
	return lastOf(append(all, own), maxFailedNodes)
}

// recentFailures returns the remembered failures that still counted at the last report of t.
func (t *Task) recentFailures() []*modelv1.TaskFailures {
	return slices.DeleteFunc(slices.Clone(t.Memory.GetFailures()), func(f *modelv1.TaskFailures) bool {
		return expired(f, t.ObservedAt) && (!f.GetRejected() || t.RanAt != 0)
	})
}

func expired(f *modelv1.TaskFailures, now int64) bool { return f.GetAt() <= now-int64(FailureWindow) }

// failures returns the last failure on each node that the tasks of s with the revision remember, oldest first.
func (s *slot) failures(revision uint64) (all []*modelv1.TaskFailures) {
	for _, t := range [...]*Task{s.incumbent, s.attempt, s.successor} {
		if t != nil && t.Revision == revision {
			all = append(all, t.failures()...)
		}
	}
	slices.SortStableFunc(all, func(a, b *modelv1.TaskFailures) int { return cmp.Compare(a.GetAt(), b.GetAt()) })
	var last []*modelv1.TaskFailures
	for i, f := range all {
		if !slices.ContainsFunc(all[i+1:], func(later *modelv1.TaskFailures) bool { return bytes.Equal(later.GetNode(), f.GetNode()) }) {
			last = append(last, f)
		}
	}
	return lastOf(last, maxFailedNodes)
}

// A failureSite is a revision on a node.
type failureSite struct {
	revision uint64
	node     id.ID
}

// A failureTally sums the failures of all slots at one site.
type failureTally struct {
	count          uint32
	at, rejectedAt int64
}

// lastChoices returns, by revision, the nodes that get a task only if no other one does, each with the time of its last
// failure. Otherwise a broken node, which has the fewest tasks, would get all tasks of the service.
func (p *planner) lastChoices() map[uint64]map[id.ID]int64 {
	if p.global() {
		return nil
	}
	tallies := make(map[failureSite]failureTally)
	for i := range p.slots {
		p.tallyFailures(&p.slots[i], tallies)
	}
	if len(tallies) == 0 {
		return nil
	}
	for i := range p.slots {
		if t := p.slots[i].incumbent; t.runs() {
			if site := (failureSite{t.Revision, t.Node}); tallies[site].rejectedAt <= t.RanAt { // the node is mended
				tallies[site] = failureTally{count: tallies[site].count, at: tallies[site].at}
			}
		}
	}
	choices := make(map[uint64]map[id.ID]int64)
	for site, tally := range tallies {
		if tally.rejectedAt == 0 && tally.count < failureLimit {
			continue
		}
		if choices[site.revision] == nil {
			choices[site.revision] = make(map[id.ID]int64)
		}
		choices[site.revision][site.node] = max(tally.at, tally.rejectedAt)
	}
	return choices
}

// tallyFailures adds the failures of s that still count.
func (p *planner) tallyFailures(s *slot, tallies map[failureSite]failureTally) {
	var done uint64
	for _, t := range [...]*Task{s.successor, s.attempt, s.incumbent} {
		if t == nil || t.Revision == done || t.Memory == nil && !t.endedByItself() {
			continue
		}
		done = t.Revision
		searching := t.RanAt == 0 && t.wanted() && t.Observed != taskstate.Complete
		failures := s.failures(t.Revision)
		for _, f := range failures {
			node, _ := id.FromBytes(f.GetNode()) // a zero id matches no node
			site := failureSite{t.Revision, node}
			switch tally, recent := tallies[site], !expired(f, p.now); {
			case f.GetRejected() && (recent || searching):
				tallies[site] = failureTally{tally.count, tally.at, max(tally.rejectedAt, f.GetAt())}
			case recent:
				tallies[site] = failureTally{tally.count + f.GetCount(), max(tally.at, f.GetAt()), tally.rejectedAt}
			}
		}
		if last := lastOf(failures, 1); len(failures) == maxFailedNodes && last[0].GetRejected() && t.endedByItself() && searching {
			p.goRound(t, tallies)
		}
	}
}

// goRound is for a slot that cannot remember all nodes that have rejected it. It ranks the nodes without a known
// rejection by their ids, beginning after the node of t. So the slot reaches each of them.
func (p *planner) goRound(t *Task, tallies map[failureSite]failureTally) {
	if tallies[failureSite{revision: t.Revision}].at != 0 { // another slot has ranked them
		return
	}
	tallies[failureSite{revision: t.Revision}] = failureTally{at: 1}
	nodes := slices.SortedFunc(maps.Keys(p.Nodes), id.Compare)
	at, _ := slices.BinarySearchFunc(nodes, t.Node, id.Compare)
	for rank, node := range slices.Concat(nodes[at:], nodes[:at]) {
		if site := (failureSite{t.Revision, node}); tallies[site].rejectedAt == 0 {
			tallies[site] = failureTally{rejectedAt: int64(rank + 1)}
		}
	}
}
