package slot

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A View is a [Slot] for callers that have their own type of task. An absent task is nil.
type View[T any] struct {
	Incumbent, Successor *T
	// Candidate is the successor, or else one that has failed, until the managers replace it or give it up.
	Candidate *T

	reader  Reader
	tasks   []*T
	read    []Task
	convert func(*T) Task
}

// ViewOf reads the tasks of one slot, oldest first. policy is the restart policy of their service.
func ViewOf[T any](policy *modelv1.RestartPolicy, tasks []*T, convert func(*T) Task) View[T] {
	v := View[T]{reader: Reader{Policy: policy}, convert: convert, tasks: tasks, read: make([]Task, len(tasks))}
	for i, t := range tasks {
		v.read[i] = convert(t)
	}
	s := v.reader.Read(v.read)
	for i, t := range tasks {
		switch own := &v.read[i]; {
		case own == s.Incumbent:
			v.Incumbent = t
		case own == s.Successor:
			v.Successor = t
		case own == s.Attempt && own.Wanted():
			v.Candidate = t
		}
	}
	v.Candidate = cmp.Or(v.Successor, v.Candidate)
	return v
}

// own returns t as it was read. Of a task that the slot lacks, nothing is inferred.
func (v *View[T]) own(t *T) *Task {
	if at := slices.Index(v.tasks, t); at >= 0 {
		return &v.read[at]
	}
	return new(v.convert(t))
}

// RestartTime is [Reader.RestartTime] for t.
func (v *View[T]) RestartTime(t *T) (at int64, again bool) {
	return v.reader.RestartTime(v.own(t))
}

// IsFinal reports whether no task follows t because of the restart policy.
func (v *View[T]) IsFinal(t *T) bool {
	own := v.own(t)
	return own.Wanted() && v.reader.Exhausted(own)
}

// FromList converts a task of ListTasks. That shows each ended task as shut down, also if no manager has changed it.
func FromList(view *controlv1.TaskView) Task {
	t := FromWatch(view)
	if t.Ended() && (t.Desired == taskstate.Complete || t.Desired == taskstate.Shutdown && t.DesiredAt <= t.CreatedAt) {
		t.Desired = taskstate.Running
	}
	return t
}

// FromWatch converts a task of WatchService, which has the stored states.
func FromWatch(view *controlv1.TaskView) Task {
	t := view.GetTask()
	x, _ := id.FromBytes(t.GetId())      // the managers have checked it
	node, _ := id.FromBytes(t.GetNode()) // zero for a task without a node
	return Task{
		ID: x, Node: node, Revision: t.GetRevision(), Slot: t.GetSlot(), Run: t.GetRun(), CreatedIndex: t.GetCreatedIndex(),
		Desired: t.GetDesired(), Observed: t.GetStatus().GetState(), Role: t.GetRole(), Memory: t.GetMemory(),
		CreatedAt: t.GetCreatedAt(), DesiredAt: t.GetDesiredAt(), ObservedAt: t.GetStatus().GetAt(), RanAt: t.GetRanAt(),
		HostLost: t.GetHostLost(), Interrupted: t.GetInterrupted(), Reason: t.GetReason(), RegistryUnreachable: t.GetStatus().GetRegistryUnreachable(),
		Readiness: t.GetStatus().GetReadiness(), OnLoopback: t.GetStatus().GetProbeAnswer() == modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK,
	}
}
