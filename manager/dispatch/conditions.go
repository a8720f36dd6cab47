package dispatch

import (
	"cmp"
	"slices"
	"time"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// conditionTicks is how long a changed condition must last before the leader stores the
// change. Shorter changes cause no log entry.
var conditionTicks = ticks(10 * time.Second)

// A conditionChange is a difference between the conditions that a node reports and
// those in its status.
type conditionChange struct {
	reported *modelv1.NodeCondition // nil: the condition has ended
	tick     int                    // the tick at which they began to differ
	since    time.Time              // the log time of that tick
}

// report applies the complete list of a node's conditions. It records since when each one differs from the status.
// The message of a condition that is not stored yet may change without a new start of the wait.
func (l *leases) report(ls *lease, all []*modelv1.NodeCondition, now time.Time) {
	for number := range modelv1.NodeConditionType_name {
		kind := modelv1.NodeConditionType(number)
		reported, stored := conditionOf(all, kind), conditionOf(ls.status.GetConditions(), kind)
		if (reported == nil) == (stored == nil) && reported.GetMessage() == stored.GetMessage() {
			delete(ls.changes, kind)
			continue
		}
		c, known := ls.changes[kind]
		if !known || (c.reported == nil) != (reported == nil) || stored != nil && c.reported.GetMessage() != reported.GetMessage() {
			c = conditionChange{tick: l.tickCount, since: now}
		}
		c.reported = reported
		if ls.changes == nil {
			ls.changes = make(map[modelv1.NodeConditionType]conditionChange)
		}
		ls.changes[kind] = c
	}
	l.scheduleCheck(ls)
}

// applyLastingConditions writes the changes that have lasted long enough into the node's
// status.
func (l *leases) applyLastingConditions(ls *lease) {
	var s *modelv1.NodeStatus
	for kind, c := range ls.changes {
		if l.tickCount-c.tick < conditionTicks {
			continue
		}
		delete(ls.changes, kind)
		if s == nil {
			s = cloneStatus(ls.status)
		}
		s.Conditions = changeCondition(s.GetConditions(), kind, c)
	}
	if s != nil {
		l.set(ls, s)
	}
}

// changeCondition returns a copy of stored with one change. If only the message of a
// condition changes, its time stays.
func changeCondition(stored []*modelv1.NodeCondition, kind modelv1.NodeConditionType, c conditionChange) []*modelv1.NodeCondition {
	out := slices.DeleteFunc(slices.Clone(stored), func(o *modelv1.NodeCondition) bool { return o.GetType() == kind })
	if c.reported != nil {
		since := cmp.Or(conditionOf(stored, kind).GetSince(), c.since.UnixNano())
		out = append(out, &modelv1.NodeCondition{Type: kind, Message: c.reported.GetMessage(), Since: since})
	}
	sortConditions(out)
	return out
}

func conditionOf(list []*modelv1.NodeCondition, kind modelv1.NodeConditionType) *modelv1.NodeCondition {
	for _, c := range list {
		if c.GetType() == kind {
			return c
		}
	}
	return nil
}

func sortConditions(list []*modelv1.NodeCondition) {
	slices.SortFunc(list, func(a, b *modelv1.NodeCondition) int { return cmp.Compare(a.GetType(), b.GetType()) })
}

// behindMessage is the message of ASSIGNMENTS_BEHIND. It is constant, so that further
// assignments do not change the condition.
const behindMessage = "agent has not applied the newest assignments"

// An appliedIndex compares the assignments that a manager sent to an agent with those
// that the agent has applied.
type appliedIndex struct {
	applied uint64
	// expected is the index that was sent before the last heartbeat, if the agent had
	// not applied it then; 0 if it had.
	expected uint64
	behind   bool
}

// heartbeat handles a heartbeat and reports whether behind has changed. applied is the
// newest applied index, or 0 if it is unchanged. sent is the index of the newest sent
// assignments. An agent is behind if it has not applied the assignments that were sent
// before its previous heartbeat.
func (a *appliedIndex) heartbeat(applied, sent uint64) bool {
	was := a.behind
	a.applied = max(a.applied, applied)
	a.behind = a.applied < a.expected
	if !a.behind {
		a.expected = 0
		if a.applied < sent {
			a.expected = sent
		}
	}
	return a.behind != was
}

// allConditions returns the conditions that the agent reported and those that this
// manager adds.
func (s *session) allConditions() *dispatchv1.NodeConditions {
	all := slices.Clone(s.conditions.GetConditions())
	if s.progress.behind {
		all = append(all, &modelv1.NodeCondition{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_ASSIGNMENTS_BEHIND, Message: behindMessage})
		sortConditions(all)
	}
	return &dispatchv1.NodeConditions{
		Conditions: all, UnresponsiveTasks: s.conditions.GetUnresponsiveTasks(), Peers: s.conditions.GetPeers(), LogDiskFault: s.conditions.GetLogDiskFault(),
		MisplacedData: s.conditions.GetMisplacedData(), Deletions: s.conditions.GetDeletions(),
	}
}

// setConditions records the conditions that sess's agent reported.
func (s *sessions) setConditions(sess *session, c *dispatchv1.NodeConditions) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sess.conditions, sess.conditionsSent = c, false
	s.markDirty(sess)
}
