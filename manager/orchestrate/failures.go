package orchestrate

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
)

// failureLimit is the number of failures that make a node a last choice. One rejection does that too.
const failureLimit = 5

// A failureTally sums the failures of one revision in all slots.
type failureTally struct {
	// count has the number of recent failures by node, without rejections. failedAt and rejectedAt have the last times.
	count                map[id.ID]uint32
	failedAt, rejectedAt map[id.ID]int64
	// overflow is the last node of a slot that cannot remember all nodes that have rejected it, or zero.
	overflow id.ID
}

// findLastChoices finds, by revision, the nodes that get a task only if no other one does, each with the time of its last
// failure. Otherwise a broken node, which has the fewest tasks, would get all tasks of the service.
func (p *planner) findLastChoices() {
	if p.global() {
		return
	}
	tallies := make(map[uint64]*failureTally)
	for i := range p.slots {
		p.tallyFailures(&p.slots[i], tallies)
	}
	p.result.LastChoices, p.result.Starting = make(map[uint64]map[id.ID]int64), make(map[uint64]map[id.ID]int)
	for revision, tally := range tallies {
		p.forgetRejections(revision, tally.rejectedAt)
		nodes := p.goRound(tally.overflow)
		maps.Copy(nodes, tally.rejectedAt)
		for node, count := range tally.count {
			if count >= failureLimit {
				nodes[node] = max(nodes[node], tally.failedAt[node])
			}
		}
		if len(nodes) > 0 {
			p.result.LastChoices[revision] = nodes
		}
		if len(tally.rejectedAt) > 0 {
			p.result.Starting[revision] = p.startingTasks(revision)
		}
	}
}

// forgetRejections deletes the nodes that have started a task of the revision since their rejection. It also deletes the rejections from
// before the oldest task that runs. Their cause can have been the image, and the first node that has it would get all tasks.
func (p *planner) forgetRejections(revision uint64, rejectedAt map[id.ID]int64) {
	var oldest int64
	for i := range p.slots {
		if t := p.slots[i].Incumbent; t.Runs() && t.Revision == revision {
			oldest = min(cmp.Or(oldest, t.CreatedAt), t.CreatedAt)
			if rejectedAt[t.Node] <= t.RanAt {
				delete(rejectedAt, t.Node)
			}
		}
	}
	maps.DeleteFunc(rejectedAt, func(_ id.ID, at int64) bool { return at < oldest })
}

// startingTasks counts, by node, the tasks of a revision that do not run yet.
func (p *planner) startingTasks(revision uint64) map[id.ID]int {
	count := make(map[id.ID]int)
	for i := range p.Tasks {
		if t := &p.Tasks[i]; t.Revision == revision && t.Placed() && !t.Runs() && !t.Withdrawn() {
			count[t.Node]++
		}
	}
	return count
}

// tallyFailures adds the failures of s that still count.
func (p *planner) tallyFailures(s *plannedSlot, tallies map[uint64]*failureTally) {
	var counted []uint64
	for _, t := range [...]*Task{s.Successor, s.Attempt, s.Incumbent} {
		if t == nil || !knowsEarlierEnds(t) && !t.EndedByItself() || slices.Contains(counted, t.Revision) {
			continue
		}
		counted = append(counted, t.Revision)
		if tallies[t.Revision] == nil {
			tallies[t.Revision] = &failureTally{count: make(map[id.ID]uint32), failedAt: make(map[id.ID]int64), rejectedAt: make(map[id.ID]int64)}
		}
		tally, failures := tallies[t.Revision], s.Failures(t.Revision)
		hasNotRun := t.RanAt == 0 && t.Wanted() && t.Observed != taskstate.Complete
		for _, f := range failures {
			node, _ := id.FromBytes(f.GetNode()) // a zero id matches no node
			switch recent := !slot.Expired(f, p.now); {
			case f.GetRejected() && (recent || hasNotRun):
				tally.rejectedAt[node] = max(tally.rejectedAt[node], f.GetAt())
			case recent:
				tally.count[node], tally.failedAt[node] = tally.count[node]+f.GetCount(), max(tally.failedAt[node], f.GetAt())
			}
		}
		if len(failures) == slot.MaxFailedNodes && t.Wanted() && t.Observed == taskstate.Rejected {
			tally.overflow = t.Node
		}
	}
}

// knowsEarlierEnds reports whether the memory of t has more than the copies of volumes, which must not affect the last choices.
func knowsEarlierEnds(t *Task) bool {
	return t.Memory.GetEnds() > 0 || len(t.Memory.GetFailures()) > 0 || t.Memory.GetFallbackRevision() != 0
}

// goRound makes all nodes last choices in the order of their ids, beginning at the given one, so that a slot reaches each. Their
// times are earlier than any real failure. With a zero id, the result is empty.
func (p *planner) goRound(from id.ID) map[id.ID]int64 {
	times := make(map[id.ID]int64)
	if from.IsZero() {
		return times
	}
	nodes := slices.SortedFunc(maps.Keys(p.Nodes), id.Compare)
	at, _ := slices.BinarySearchFunc(nodes, from, id.Compare)
	for i, node := range slices.Concat(nodes[at:], nodes[:at]) {
		times[node] = int64(i + 1)
	}
	return times
}
