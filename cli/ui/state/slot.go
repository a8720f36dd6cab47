package state

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// provenAfter is the least time that a task must run before its slot no longer fails. It must also run twice as long as
	// the tasks that failed before it.
	provenAfter = 10 * time.Second
	// longestFailingLife is the longest life of a task that counts as one of a crash loop.
	longestFailingLife = 15 * time.Minute
	// failureMemory is how long a single failure is worth a mention.
	failureMemory = 10 * time.Minute
)

// Phase is the state of a slot. The worst one has the lowest value.
type Phase int

// The values of Phase.
const (
	// Failing means that the task has failed, or that the last ones did and this one has not run for long.
	Failing Phase = iota
	// Lost means that the node of the task is absent.
	Lost
	// Waiting means that the managers have a reason to give the task no node.
	Waiting
	Starting
	// Outdated means that the task runs another revision than the service should.
	Outdated
	Running
	// Done means that the task has ended as it should.
	Done
)

// A Slot is a place for one task of a service: a number, or a node of a global service.
type Slot struct {
	Service *Service
	// Label is the number of the slot, or the name of its node.
	Label string
	// Task is the newest task that should run, or else the newest. Tasks contains all, the newest first.
	Task  *controlv1.TaskView
	Tasks []*controlv1.TaskView
	// Node is the node on which Task is placed, or nil.
	Node  *Node
	Phase Phase
	// Failure is the last task that failed, if the phase is Failing.
	Failure *controlv1.TaskView
	// Wait is the time for which the slot still gets no next task, or 0.
	Wait time.Duration
	// Pull is the progress of the image pull, or nil.
	Pull  *modelv1.PullProgress
	Usage Usage
}

// Name returns "service.slot".
func (t *Slot) Name() string { return t.Service.Name + "." + t.Label }

// State returns the observed state of the current task.
func (t *Slot) State() taskstate.State { return stateOf(t.Task) }

func stateOf(t *controlv1.TaskView) taskstate.State { return t.GetTask().GetStatus().GetState() }

// changedAt returns when a task got its state.
func changedAt(t *controlv1.TaskView) int64 {
	return cmp.Or(t.GetStateSince(), t.GetTask().GetStatus().GetAt(), t.GetTask().GetCreatedAt())
}

// ChangedAt returns when the current task got its state.
func (t *Slot) ChangedAt() int64 { return changedAt(t.Task) }

// holdsSlot reports whether a task is meant to run and has not ended.
func holdsSlot(t *controlv1.TaskView) bool {
	return t.GetTask().GetDesired() <= taskstate.Running && !taskstate.Terminal(stateOf(t))
}

// slots groups the tasks of a service.
func (s *Swarm) slots(v *Service, tasks []*controlv1.TaskView) (slots []*Slot) {
	type key struct {
		number uint64
		node   string
	}
	slices.SortFunc(tasks, func(a, b *controlv1.TaskView) int {
		return cmp.Compare(b.GetTask().GetCreatedIndex(), a.GetTask().GetCreatedIndex())
	})
	byKey, run := map[key]*Slot{}, v.LastRun().GetNumber()
	for _, view := range tasks {
		task := view.GetTask()
		if task.GetDesired() == taskstate.Remove || task.GetRun() != run {
			continue
		}
		k, label := key{number: task.GetSlot()}, strconv.FormatUint(task.GetSlot(), 10)
		if k.number == 0 {
			k.node, label = string(task.GetNode()), cmp.Or(view.GetNodeName(), formatter.ShortID(task.GetNode()))
		}
		if byKey[k] == nil {
			byKey[k] = &Slot{Service: v, Label: label}
			slots = append(slots, byKey[k])
		}
		byKey[k].Tasks = append(byKey[k].Tasks, view)
	}
	for _, t := range slots {
		t.Task = t.Tasks[max(0, slices.IndexFunc(t.Tasks, holdsSlot))]
		t.Node = s.NodeByID(t.Task.GetTask().GetNode())
		t.Phase, t.Wait = t.phase(s.AsOf), time.Duration(max(0, t.Task.GetNextAt()-s.AsOf))
	}
	slots = slices.DeleteFunc(slots, (*Slot).abandoned)
	slices.SortStableFunc(slots, func(a, b *Slot) int { return formatter.CompareNatural(a.Label, b.Label) })
	return slots
}

// abandoned reports whether a slot only has the history of a node or a run that needs no task any more.
func (t *Slot) abandoned() bool {
	switch v := t.Service; {
	case holdsSlot(t.Task), t.Phase == Done:
		return false
	case v.IsGlobal():
		return t.Phase != Failing || t.Node == nil || t.Node.Absent() || t.Node.Drained()
	case v.IsJob():
		return t.Phase != Failing
	}
	return t.Service.Wanted() == 0
}

// phase judges the slot, and sets Failure.
func (t *Slot) phase(now int64) Phase {
	task, state := t.Task.GetTask(), t.State()
	switch {
	case t.failed(t.Task):
		t.Failure = t.Task
		return Failing
	case state == taskstate.Complete:
		return Done
	case t.Node != nil && t.Node.Absent() && taskstate.UnknownSince(state, t.Node.Status()) != 0:
		return Lost
	case t.EndedByReboot():
		t.Failure = t.Task
		return Failing
	case !holdsSlot(t.Task): // its successor comes when it has stopped
		return Starting
	case len(task.GetNode()) == 0 && task.GetReason() != "":
		return Waiting
	case t.failsAgain(now):
		t.Failure = t.Tasks[1]
		return Failing
	case state != taskstate.Running:
		return Starting
	case task.GetRevision() != t.Service.GetService().GetTarget() && (t.Service.Updating() || t.Service.Paused()):
		return Outdated
	}
	return Running
}

// EndedByReboot reports whether the host of the current task has started again, and its agent has not reported the end of the task.
func (t *Slot) EndedByReboot() bool {
	since := t.Task.GetUnknownSince()
	return since != 0 && t.Node != nil && since == t.Node.Status().GetRebootedAt()
}

// failed reports whether a task of the slot has ended although it should not.
func (t *Slot) failed(task *controlv1.TaskView) bool {
	switch stateOf(task) {
	case taskstate.Failed, taskstate.Rejected:
		return true
	case taskstate.Complete:
		return !t.Service.IsJob() && cmp.Or(t.Service.Spec().GetRestart().GetCondition(), modelv1.RestartCondition_RESTART_CONDITION_ANY) == modelv1.RestartCondition_RESTART_CONDITION_ANY
	}
	return false
}

// failsAgain reports whether the two tasks before the current one have failed with its revision, and the current one has not
// run much longer than they did.
func (t *Slot) failsAgain(now int64) bool {
	if len(t.Tasks) < 3 {
		return false
	}
	proven := provenAfter
	for i, earlier := range t.Tasks[1:3] {
		life := time.Duration(changedAt(earlier) - earlier.GetTask().GetCreatedAt())
		if !t.causedSuccessor(i+1) || life > longestFailingLife {
			return false
		}
		// The life of the first task that failed includes its wait for a node and for its image. Without an exit code, the
		// program has not run, or its host has restarted.
		first := i == 1 && (len(t.Tasks) < 4 || !t.causedSuccessor(3))
		if status := earlier.GetTask().GetStatus(); !first && status != nil && status.ExitCode != nil {
			proven = max(proven, 2*life)
		}
	}
	return t.State() != taskstate.Running || time.Duration(now-t.ChangedAt()) < proven
}

// causedSuccessor reports whether a task of Tasks was replaced because it failed, by one with the same revision.
func (t *Slot) causedSuccessor(index int) bool {
	task, successor := t.Tasks[index], t.Tasks[index-1].GetTask()
	replacedBefore := changedAt(task) > successor.GetCreatedAt() // a host that returns reports its lost tasks as failed
	return t.failed(task) && !replacedBefore && task.GetTask().GetRevision() == successor.GetRevision()
}

// RecentFailure returns the time at which the task before the current one has failed, if that was in the last minutes, or 0.
func (t *Slot) RecentFailure(now int64) int64 {
	if len(t.Tasks) < 2 || t.Task != t.Tasks[0] || !t.causedSuccessor(1) || time.Duration(now-changedAt(t.Tasks[1])) > failureMemory {
		return 0
	}
	return changedAt(t.Tasks[1])
}

// Runs reports whether the container of the slot runs now. It also does between the failures of a crash loop.
func (t *Slot) Runs() bool {
	return t.Phase == Running || t.Phase == Outdated || t.Phase == Failing && t.Failure != t.Task && t.State() == taskstate.Running
}

// account adds the slot and its usage to its service and its node.
func (t *Slot) account(f *facts) {
	id := t.Task.GetTask().GetId()
	switch {
	case t.State() == taskstate.Preparing:
		t.Pull = f.pulls[string(id)]
	case t.State() == taskstate.Running && t.Phase != Lost:
		t.Usage = f.usage[string(id)]
	}
	t.Service.Usage = t.Service.Usage.Plus(t.Usage)
	if t.Node != nil && t.Phase != Done {
		t.Node.Slots, t.Node.Usage = append(t.Node.Slots, t), t.Node.Usage.Plus(t.Usage)
	}
}
