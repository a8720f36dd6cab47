// Package reap decides which tasks, revisions and services to delete.
//
// Plan is a pure function. It limits the task history of each slot and deletes tasks with
// the desired state REMOVE after they have stopped. It marks tasks as Orphaned if their
// node has been lost for 24 hours. It deletes revisions without references, and a service
// that is being removed after its last task. A job keeps the tasks of the runs in its record.
//
// Invariant: a task is deleted only if it has ended, was never placed, its node is not a
// member, or its desired state is REMOVE and its node is Down. In the last case the agent
// removes the container when the node returns, because the task is not in its assignments
// (see "Assignment order" in ordering-rules.md). Until then, the container can use its addresses:
// a task that has some stays for 24 hours. A task that ended by itself and still has
// the desired state RUNNING has no successor. Planning needs it, so it is never deleted
// as history.
package reap

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
)

const (
	// DefaultHistory is the number of tasks kept per slot if the cluster has no setting. With a lower setting,
	// a slot still keeps so many while their failures are recent, so that users see why a service fails.
	DefaultHistory = 5
	// OrphanAfter is the time for which a node must be lost before its tasks become
	// Orphaned, and before another task can get their addresses.
	OrphanAfter = 24 * time.Hour
)

// A Task contains the fields of a task that Plan needs.
type Task struct {
	ID, Node     id.ID
	Revision     uint64
	Slot         uint64
	Run          uint64 // of a job
	CreatedIndex uint64
	Desired      taskstate.State
	Observed     taskstate.State
	// KeepsData is true if the task has a pinned volume or the only attachment of a cluster volume. While it may still run, no
	// other task can have the volume, so its record stays until its node returns, or the pin or the attachment ends.
	KeepsData bool
	// HasAddress is true if the task has an address in a network. No other task can have it until the record of
	// the task is deleted.
	HasAddress bool
	// Needed is true if package orchestrate still reads the task. If it is too old for the history, it stays in addition.
	Needed bool
	// Ran is true if the task has run. The newest such task of a slot stays in a history of more than one task, because
	// failed attempts say nothing about the task that served.
	Ran bool
	// MayRun is true if the task belongs to an exclusive service and its container may still run. No other task
	// can have its slot until then, so its record stays.
	MayRun bool
	// CountsUntil is the log time in Unix nanoseconds until which the failure of the task is a recent
	// one. It is 0 if the task has not failed.
	CountsUntil int64
}

// A Node is the state of one member of the cluster.
type Node struct {
	Down bool
	// Stopped is true if the node is Down and has announced before that it has stopped its containers.
	Stopped bool
	// LostSince is the log time in Unix nanoseconds at which the contact was lost; 0
	// while the node is in contact.
	LostSince int64
}

// An Input is the complete input of Plan.
type Input struct {
	// Tasks are all tasks of the service, in any order. Plan sorts them in place.
	Tasks []Task
	// Nodes are all members of the cluster.
	Nodes map[id.ID]Node
	// Global is true if the service has one slot per node.
	Global bool
	// Removing is true if the service is being removed.
	Removing bool
	// Revisions are the numbers of all revisions of the service. Kept are those that the
	// service record refers to.
	Revisions, Kept []uint64
	// Runs are the runs of a job whose tasks are kept.
	Runs []uint64
	// History is the cluster setting for the number of tasks kept per slot and run. Zero means
	// DefaultHistory; a negative value keeps all.
	History int64
	// MaxAttempts is the limit of the restart policy, if the service has tasks without a memory. The history is then
	// never too short to count the attempts.
	MaxAttempts uint64
	// Now is log time or later.
	Now time.Time
}

// An Result is a complete plan.
type Result struct {
	// Delete are the tasks to delete, Orphan the tasks to mark as Orphaned.
	Delete, Orphan []id.ID
	// Revisions are the numbers of the revisions to delete.
	Revisions []uint64
	// Service is true if the service itself must be deleted, because it has no tasks
	// left.
	Service bool
	// Wake is the next time at which the plan can change without an event; zero means
	// never.
	Wake time.Time
}

// Plan returns the plan for in. Equal situations give equal answers.
func Plan(in Input) Result {
	var r Result
	if in.Removing && len(in.Tasks) == 0 {
		r.Service = true
		return r
	}
	order := func(x, y Task) int {
		return cmp.Or(in.compareSlots(&x, &y), cmp.Compare(x.CreatedIndex, y.CreatedIndex), id.Compare(x.ID, y.ID))
	}
	if !slices.IsSortedFunc(in.Tasks, order) { // usually sorted already
		slices.SortFunc(in.Tasks, order)
	}
	for from := 0; from < len(in.Tasks); {
		to := from + 1
		for to < len(in.Tasks) && in.compareSlots(&in.Tasks[from], &in.Tasks[to]) == 0 {
			to++
		}
		in.planSlot(in.Tasks[from:to], &r)
		from = to
	}
	r.Revisions = in.unreferencedRevisions()
	return r
}

func (in *Input) compareSlots(x, y *Task) int {
	if in.Global {
		return cmp.Or(id.Compare(x.Node, y.Node), cmp.Compare(x.Run, y.Run))
	}
	return cmp.Or(cmp.Compare(x.Slot, y.Slot), cmp.Compare(x.Run, y.Run))
}

// planSlot plans the tasks of one slot and run, which must be sorted by age, oldest first.
func (in *Input) planSlot(tasks []Task, r *Result) {
	surplus, lastRan := -in.history(), -1
	for i := range tasks {
		if tasks[i].Ran && in.history() > 1 {
			lastRan = i
		}
		if isRecent := len(tasks)-i <= in.history(); tasks[i].Desired != taskstate.Remove && (isRecent || !tasks[i].Needed) {
			surplus++
		}
	}
	for i := range tasks {
		t := &tasks[i]
		_, member := in.Nodes[t.Node]
		ended := taskstate.Terminal(t.Observed) || (t.Node.IsZero() && t.Desired > taskstate.Running)
		if member && (t.KeepsData || t.MayRun) && !ended {
			continue
		}
		switch {
		case ended && t.Run != 0 && !slices.Contains(in.Runs, t.Run):
			r.Delete = append(r.Delete, t.ID)
		case t.Desired == taskstate.Remove && (ended || !member || in.Nodes[t.Node].Down):
			if due := in.addressesUntil(t); !ended && due.After(in.Now) {
				r.wakeAt(due)
				continue
			}
			r.Delete = append(r.Delete, t.ID)
		case ended && t.Desired != taskstate.Remove && t.Desired > taskstate.Running && surplus > 0 && !t.Needed && i != lastRan:
			if due := time.Unix(0, t.CountsUntil); due.After(in.Now) && surplus+in.history() <= DefaultHistory {
				r.wakeAt(due)
				continue
			}
			r.Delete = append(r.Delete, t.ID)
			surplus--
		case !ended && !t.Node.IsZero() && t.Desired > taskstate.Running:
			in.orphan(t, r)
		}
	}
}

// addressesUntil returns the time until which the addresses of a task on a node that is Down must have no other owner. The
// node can have lost only the managers.
func (in *Input) addressesUntil(t *Task) time.Time {
	n := in.Nodes[t.Node]
	if !t.HasAddress || !n.Down || n.Stopped || n.LostSince == 0 {
		return time.Time{}
	}
	return time.Unix(0, n.LostSince).Add(OrphanAfter)
}

// orphan marks a task as Orphaned if its node has been lost for OrphanAfter; otherwise it
// sets the wake time. Package orchestrate must have shut the task down before.
func (in *Input) orphan(t *Task, r *Result) {
	n, member := in.Nodes[t.Node]
	if member && (!n.Down || n.LostSince == 0) {
		return
	}
	if due := time.Unix(0, n.LostSince).Add(OrphanAfter); member && due.After(in.Now) {
		r.wakeAt(due)
		return
	}
	r.Orphan = append(r.Orphan, t.ID)
}

// wakeAt sets the wake time if due is earlier.
func (r *Result) wakeAt(due time.Time) {
	if r.Wake.IsZero() || due.Before(r.Wake) {
		r.Wake = due
	}
}

// history returns the number of tasks that a slot keeps, at least 1.
func (in *Input) history() int {
	const all = 1 << 31
	switch {
	case in.History < 0:
		return all
	case in.History == 0:
		return int(min(max(DefaultHistory, in.MaxAttempts+1), all))
	}
	return int(min(max(uint64(in.History), in.MaxAttempts+1), all))
}

// unreferencedRevisions returns the revisions to which neither the service nor a task refers.
func (in *Input) unreferencedRevisions() []uint64 {
	if len(in.Revisions) == 0 {
		return nil
	}
	named := make(map[uint64]bool)
	for _, r := range in.Kept {
		named[r] = true
	}
	for i := range in.Tasks {
		if r := in.Tasks[i].Revision; !named[r] {
			named[r] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(in.Revisions), func(r uint64) bool { return named[r] })
}
