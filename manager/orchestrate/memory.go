package orchestrate

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// steadyAfter is the time for which a task must run, so that a growing restart delay begins again.
	steadyAfter = int64(5 * time.Minute)
	// maxEndTimes limits the ends that a memory has of the restart window. A policy that allows as many attempts in its
	// window has no limit.
	maxEndTimes = 1000
)

// memoryFor returns the memory for a new task of s, or nil if it has nothing to remember.
func (p *planner) memoryFor(s *slot, revision uint64) *modelv1.SlotMemory {
	var m *modelv1.SlotMemory
	switch old, attempt := s.incumbent, s.attempt; {
	case old != nil && old.Revision == revision: // the failed successors of a drain or a move use no restart attempt
		m = p.recall(old)
		m.Failures = s.failures(revision)
	case attempt != nil && attempt.Revision == revision:
		m = p.recall(attempt)
	}
	if m.GetEnds() == 0 && len(m.GetFailures()) == 0 {
		return nil
	}
	return m
}

// recall returns a copy of the memory of t that includes t itself.
func (p *planner) recall(t *Task) *modelv1.SlotMemory {
	m := &modelv1.SlotMemory{Ends: t.Memory.GetEnds(), EndTimes: t.Memory.GetEndTimes(), ShortRuns: t.Memory.GetShortRuns(), Failures: t.failures()}
	if t.RanAt != 0 && min(t.until(), p.now)-t.RanAt >= steadyAfter {
		m.ShortRuns = 0
	}
	if !t.endedByItself() || cmp.Or(t.stopReason, t.Reason) == phrase.FailedMove {
		return m
	}
	policy := p.Service.GetSpec().GetRestart()
	m.Ends++
	if policy.GetMaxDelay() > 0 {
		m.ShortRuns++
	}
	times := slices.DeleteFunc(append(slices.Clone(m.EndTimes), t.ObservedAt), func(at int64) bool { return at <= t.ObservedAt-policy.GetWindow() })
	if m.EndTimes = nil; policy.GetMaxAttempts() > 0 {
		m.EndTimes = lastOf(times, int(min(policy.GetMaxAttempts(), maxEndTimes-1))+1)
	}
	return m
}

func lastOf[T any](all []T, n int) []T { return all[max(0, len(all)-n):] }

// until returns the time at which t ended or was shut down, or the largest one.
func (t *Task) until() int64 {
	at := int64(math.MaxInt64)
	if t.ended() {
		at = t.ObservedAt
	}
	if !t.wanted() {
		at = min(at, t.DesiredAt)
	}
	return at
}

// inferUnstored gives the tasks of a slot from below feature level 4 the role and the memory that they would have, as far as
// the kept tasks show. Such a task has never taken over if an earlier one has outlasted it.
func (p *planner) inferUnstored(tasks []Task) {
	var earlier slot
	for i := range tasks {
		t := &tasks[i]
		if t.RanAt == 0 && t.Observed == taskstate.Running {
			t.RanAt = t.ObservedAt
		}
		if t.inferred = t.inferred || t.Role == modelv1.TaskRole_TASK_ROLE_UNSPECIFIED; !t.inferred {
			continue
		}
		t.Role, t.Memory, t.class, t.stopReason = roleIncumbent, nil, dead, ""
		old := earlier.incumbent
		if old != nil && t.Run == 0 && old.until() > t.CreatedAt && old.until() >= t.until() {
			t.Role = roleOverlapping
		}
		if old != nil && old.Run == t.Run {
			t.Memory = p.memoryFor(&earlier, t.Revision)
		}
		earlier.add(t)
	}
}
