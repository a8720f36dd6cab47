package slot

import (
	"cmp"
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

// MemoryFor returns the memory for a new task of s, or nil if it has nothing to remember.
func (r *Reader) MemoryFor(s *Slot, revision uint64) *modelv1.SlotMemory {
	var m *modelv1.SlotMemory
	switch old, attempt := s.Incumbent, s.Attempt; {
	case s.FailedReplacement(revision):
		m = r.Recall(attempt)
		m.Failures = s.Failures(revision)
	case old != nil && old.Revision == revision: // the failed successors of a drain or a move use no restart attempt
		m = r.Recall(old)
		m.Failures = s.Failures(revision)
	case attempt != nil && attempt.Revision == revision:
		m = r.Recall(attempt)
	}
	if m.GetEnds() == 0 && len(m.GetFailures()) == 0 {
		return nil
	}
	return m
}

// FallbackFor returns the last other revision whose program can have run in s, for a new task of the given revision. It is 0 if
// the given revision can have run, because its program may have changed the data.
func (s *Slot) FallbackFor(revision uint64) uint64 {
	old, attempt := s.Incumbent, s.Attempt
	switch {
	case old == nil:
		return 0
	case attempt != nil && attempt.Revision != old.Revision && (!attempt.NeverStarted() || attempt.Memory.GetFallbackRevision() == 0):
		return 0
	case old.NeverStarted() && old.Memory.GetFallbackRevision() != revision:
		return old.Memory.GetFallbackRevision()
	case old.NeverStarted(), old.Revision == revision:
		return 0
	}
	return old.Revision
}

// Recall returns a copy of the memory of t that includes t itself.
func (r *Reader) Recall(t *Task) *modelv1.SlotMemory {
	m := &modelv1.SlotMemory{Ends: t.Memory.GetEnds(), EndTimes: t.Memory.GetEndTimes(), ShortRuns: t.Memory.GetShortRuns(), Failures: t.failures()}
	if t.RanAt != 0 && min(t.Until(), r.Now)-t.RanAt >= steadyAfter {
		m.ShortRuns = 0
	}
	if !t.EndedByItself() || cmp.Or(t.StopReason, t.Reason) == phrase.FailedMove {
		return m
	}
	policy := r.Policy
	if policy.GetMaxDelay() > 0 {
		m.ShortRuns++
	}
	if t.RegistryUnreachable {
		return m
	}
	m.Ends++
	times := slices.DeleteFunc(append(slices.Clone(m.EndTimes), t.ObservedAt), func(at int64) bool { return at <= t.ObservedAt-policy.GetWindow() })
	if m.EndTimes = nil; policy.GetMaxAttempts() > 0 {
		m.EndTimes = lastOf(times, int(min(policy.GetMaxAttempts(), maxEndTimes-1))+1)
	}
	return m
}

func lastOf[T any](all []T, n int) []T { return all[max(0, len(all)-n):] }

// inferUnstored gives the tasks of a slot from below feature level 4 the role and the memory that they would have, as far as
// the kept tasks show. Such a task has never taken over if an earlier one has outlasted it.
func (r *Reader) inferUnstored(tasks []Task) {
	var earlier Slot
	for i := range tasks {
		t := &tasks[i]
		if t.RanAt == 0 && t.Observed == taskstate.Running {
			t.RanAt = t.ObservedAt
		}
		if t.Inferred = t.Inferred || t.Role == modelv1.TaskRole_TASK_ROLE_UNSPECIFIED; !t.Inferred {
			continue
		}
		t.Role, t.Memory, t.Class, t.StopReason = modelv1.TaskRole_TASK_ROLE_INCUMBENT, nil, Dead, ""
		old := earlier.Incumbent
		if old != nil && t.Run == 0 && old.Until() > t.CreatedAt && old.Until() >= t.Until() {
			t.Role = modelv1.TaskRole_TASK_ROLE_OVERLAPPING
		}
		if old != nil && old.Run == t.Run {
			t.Memory = r.MemoryFor(&earlier, t.Revision)
		}
		earlier.add(t)
	}
}
