package state

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// failureMemory is how long a single failure is worth a mention.
const failureMemory = 10 * time.Minute

// Phase is the state of a slot. The worst one has the lowest value.
type Phase int

// The values of Phase.
const (
	// Failing means that the task has failed or is withdrawn, or that the last ones did and this one has not run for long.
	Failing Phase = iota
	// Lost means that the node of the task is absent.
	Lost
	// Waiting means that the managers have a reason to give the task no node, that a fault keeps a cluster volume from it, or that
	// a pinned volume keeps it on a node that is down.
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
	// Task is the newest task that should run, or else the newest. A task that serves comes before its successor. Tasks
	// contains all, the newest first.
	Task  *controlv1.TaskView
	Tasks []*controlv1.TaskView
	// Successor is the task that is to take over from Task, or nil.
	Successor *controlv1.TaskView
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

	view slot.View[controlv1.TaskView]
}

// Name returns "service.slot".
func (s *Slot) Name() string { return s.Service.Name + "." + s.Label }

// State returns the observed state of the current task.
func (s *Slot) State() taskstate.State { return stateOf(s.Task) }

func stateOf(t *controlv1.TaskView) taskstate.State { return t.GetTask().GetStatus().GetState() }

// changedAt returns when a task got its state.
func changedAt(t *controlv1.TaskView) int64 {
	return cmp.Or(formatter.WithdrawnSince(t.GetTask()), t.GetStateSince(), t.GetTask().GetStatus().GetAt(), t.GetTask().GetCreatedAt())
}

// ChangedAt returns when the current task got its state.
func (s *Slot) ChangedAt() int64 { return changedAt(s.Task) }

// holdsSlot reports whether a task is meant to run and has not ended.
func holdsSlot(t *controlv1.TaskView) bool {
	return t.GetTask().GetDesired() <= taskstate.Running && !taskstate.Terminal(stateOf(t))
}

// slots groups the tasks of a service.
func (s *Swarm) slots(svc *Service, tasks []*controlv1.TaskView) (slots []*Slot) {
	type key struct {
		number uint64
		node   string
	}
	slices.SortFunc(tasks, func(a, b *controlv1.TaskView) int {
		return cmp.Compare(b.GetTask().GetCreatedIndex(), a.GetTask().GetCreatedIndex())
	})
	byKey, run := map[key]*Slot{}, svc.LastRun().GetNumber()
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
			byKey[k] = &Slot{Service: svc, Label: label}
			slots = append(slots, byKey[k])
		}
		byKey[k].Tasks = append(byKey[k].Tasks, view)
	}
	for _, slo := range slots {
		slo.chooseTask(s)
		slo.Node = s.NodeByID(slo.Task.GetTask().GetNode())
		slo.Phase, slo.Wait = slo.phase(s.AsOf), time.Duration(max(0, slo.Task.GetNextAt()-s.AsOf))
	}
	slots = slices.DeleteFunc(slots, (*Slot).abandoned)
	slices.SortStableFunc(slots, func(a, b *Slot) int { return formatter.CompareNatural(a.Label, b.Label) })
	return slots
}

// chooseTask reads the tasks, and sets Task and Successor. A slot whose node is down shows the task that is to replace the lost one.
func (s *Slot) chooseTask(swarm *Swarm) {
	oldestFirst := slices.Clone(s.Tasks)
	slices.Reverse(oldestFirst)
	s.view = slot.ViewOf(s.Service.Spec().GetRestart(), oldestFirst, slot.FromList)
	v := &s.view
	switch n := swarm.NodeByID(v.Incumbent.GetTask().GetNode()); {
	case v.Candidate != nil && n != nil && n.Presence == Down:
		s.Task = v.Candidate
	case v.Incumbent != nil && holdsSlot(v.Incumbent):
		s.Task, s.Successor = v.Incumbent, v.Successor
	default:
		s.Task = cmp.Or(v.Successor, v.Incumbent, s.Tasks[0])
	}
}

// abandoned reports whether a slot only has the history of a node or a run that needs no task any more.
func (s *Slot) abandoned() bool {
	switch svc := s.Service; {
	case holdsSlot(s.Task), s.Phase == Done:
		return false
	case svc.IsGlobal():
		return s.Phase != Failing || s.Node == nil || s.Node.Absent() || s.Node.Drained()
	case svc.IsJob():
		return s.Phase != Failing
	}
	return s.Service.Wanted() == 0
}

// phase judges the slot, and sets Failure.
func (s *Slot) phase(now int64) Phase {
	task, state := s.Task.GetTask(), s.State()
	switch {
	case s.failed(s.Task):
		s.Failure = s.Task
		return Failing
	case state == taskstate.Complete:
		return Done
	case s.kept():
		return Waiting
	case s.Node != nil && s.Node.Absent() && taskstate.UnknownSince(state, s.Node.Status()) != 0:
		return Lost
	case s.EndedByReboot(), s.Unresponsive() != nil:
		s.Failure = s.Task
		return Failing
	case !holdsSlot(s.Task): // its successor comes when it has stopped
		return Starting
	case s.Withdrawn():
		s.Failure = s.Task
		return Failing
	case len(task.GetNode()) == 0 && task.GetReason() != "", formatter.VolumeFault(task) != "":
		return Waiting
	case s.previous() != nil && s.view.InCrashLoop(s.Task, s.previous(), now):
		s.Failure = s.previous()
		return Failing
	case state != taskstate.Running:
		return Starting
	case task.GetRevision() != s.Service.GetService().GetTarget() && (s.Service.Updating() || s.Service.Paused()):
		return Outdated
	}
	return Running
}

// kept reports whether the managers give a reason why the current task stays on a node that is down: its pinned volume. An
// exclusive task has another reason, and does not stay.
func (s *Slot) kept() bool {
	stays := holdsSlot(s.Task) && s.Task.GetTask().GetReason() != "" && !s.Service.Spec().GetExclusive()
	return stays && s.Node != nil && s.Node.Presence == Down
}

// Withdrawn reports whether the current task keeps running although it fails its health check.
func (s *Slot) Withdrawn() bool {
	return holdsSlot(s.Task) && taskstate.IsWithdrawn(s.Task.GetTask().GetStatus())
}

// successorWaits reports whether the managers have a reason to give the successor no node.
func (s *Slot) successorWaits() bool {
	next := s.Successor.GetTask()
	return len(next.GetNode()) == 0 && next.GetReason() != ""
}

// EndedByReboot reports whether the host of the current task has started again, and its agent has not reported the end of the task.
func (s *Slot) EndedByReboot() bool {
	since := s.Task.GetUnknownSince()
	return since != 0 && s.Node != nil && since == s.Node.Status().GetRebootedAt()
}

// Unresponsive returns the report of a node that cannot observe, start or stop the current task, or nil.
func (s *Slot) Unresponsive() *modelv1.UnresponsiveTask {
	task, err := id.FromBytes(s.Task.GetTask().GetId())
	if err != nil || s.Node == nil {
		return nil
	}
	return sickness.OfTask(s.Node.Status(), task)
}

// failed reports whether a task of the slot has ended although it should not.
func (s *Slot) failed(task *controlv1.TaskView) bool {
	switch stateOf(task) {
	case taskstate.Failed, taskstate.Rejected:
		return true
	case taskstate.Complete:
		return !s.Service.IsJob() && cmp.Or(s.Service.Spec().GetRestart().GetCondition(), modelv1.RestartCondition_RESTART_CONDITION_ANY) == modelv1.RestartCondition_RESTART_CONDITION_ANY
	}
	return false
}

// previous returns the task before the current one, or nil if there is none or the current one is not the newest.
func (s *Slot) previous() *controlv1.TaskView {
	if len(s.Tasks) < 2 || s.Task != s.Tasks[0] {
		return nil
	}
	return s.Tasks[1]
}

// RecentFailure returns the time at which the task before the current one has failed, if that was in the last minutes, or 0.
func (s *Slot) RecentFailure(now int64) int64 {
	before := s.previous()
	hasFailed := before != nil && s.failed(before) && s.view.Restarts(s.Task, before)
	if !hasFailed || time.Duration(now-changedAt(before)) > failureMemory {
		return 0
	}
	return changedAt(before)
}

// Runs reports whether the container of the slot runs now and is not withdrawn. It also does between the failures of a crash loop.
func (s *Slot) Runs() bool {
	return s.Phase == Running || s.Phase == Outdated || s.Phase == Failing && s.Failure != s.Task && s.State() == taskstate.Running
}

// account adds the slot and its usage to its service and its node.
func (s *Slot) account(f *facts) {
	id := s.Task.GetTask().GetId()
	switch {
	case s.State() == taskstate.Preparing:
		s.Pull = f.pulls[string(id)]
	case s.State() == taskstate.Running && s.Phase != Lost:
		s.Usage = f.usage[string(id)]
	}
	s.Service.Usage = s.Service.Usage.Plus(s.Usage)
	if s.Node != nil && s.Phase != Done {
		s.Node.Slots, s.Node.Usage = append(s.Node.Slots, s), s.Node.Usage.Plus(s.Usage)
	}
}
