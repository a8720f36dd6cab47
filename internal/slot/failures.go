package slot

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// FailureWindow is the time for which a failure counts against a node. A rejection also counts until a task of
	// its slot has run.
	FailureWindow = 5 * time.Minute
	// MaxFailedNodes limits the nodes in a memory. The oldest failure is forgotten.
	MaxFailedNodes = 16
)

// failures returns the failures that t remembers, and its own. The caller must not change them.
func (t *Task) failures() []*modelv1.TaskFailures {
	if !t.EndedByItself() || t.Observed == taskstate.Complete {
		return t.recentFailures()
	}
	own := &modelv1.TaskFailures{Node: t.Node.Bytes(), Count: 1, At: t.ObservedAt, Rejected: t.Observed == taskstate.Rejected}
	var all []*modelv1.TaskFailures
	for _, f := range t.recentFailures() {
		if !bytes.Equal(f.GetNode(), own.GetNode()) {
			all = append(all, f)
		} else if t.RegistryUnreachable || !Expired(f, own.GetAt()) { // no other count can end a command that waits for a registry
			own.Count += f.GetCount()
		}
	}
	return lastOf(append(all, own), MaxFailedNodes)
}

// recentFailures returns the remembered failures that still counted at the last report of t.
func (t *Task) recentFailures() []*modelv1.TaskFailures {
	return slices.DeleteFunc(slices.Clone(t.Memory.GetFailures()), func(f *modelv1.TaskFailures) bool {
		return Expired(f, t.ObservedAt) && (!f.GetRejected() || t.RanAt != 0)
	})
}

// Expired reports whether a failure is older than FailureWindow.
func Expired(f *modelv1.TaskFailures, now int64) bool { return f.GetAt() <= now-int64(FailureWindow) }

// Failures returns the last failure on each node that the tasks of s with the revision remember, oldest first.
func (s *Slot) Failures(revision uint64) (all []*modelv1.TaskFailures) {
	for _, t := range [...]*Task{s.Incumbent, s.Attempt, s.Successor} {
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
	return lastOf(last, MaxFailedNodes)
}
