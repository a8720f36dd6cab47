package state

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/natural"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// failureMemory is how long a single failure is worth a mention.
const failureMemory = 10 * time.Minute

// Phase is the state of a slot. The worst one has the lowest value.
type Phase = controlv1.SlotStatus_Phase

// The phases that pages show. A slot that has failed for good counts as Failing.
const (
	Failing  = servicestatus.SlotFailing
	Lost     = servicestatus.SlotLost
	Waiting  = servicestatus.SlotWaiting
	Starting = servicestatus.SlotStarting
	Outdated = servicestatus.SlotOutdated
	Running  = servicestatus.SlotRunning
	Done     = servicestatus.SlotCompleted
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

	status *controlv1.SlotStatus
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

// slots returns the slots of the status that have a task.
func (s *Swarm) slots(svc *Service, tasks []*controlv1.TaskView) (slots []*Slot) {
	type key struct {
		number uint64
		node   string
	}
	keyOf := func(t *modelv1.Task) key {
		if t.GetSlot() != 0 {
			return key{number: t.GetSlot()}
		}
		return key{node: string(t.GetNode())}
	}
	slices.SortFunc(tasks, func(a, b *controlv1.TaskView) int {
		return cmp.Compare(b.GetTask().GetCreatedIndex(), a.GetTask().GetCreatedIndex())
	})
	byID, history := map[string]*controlv1.TaskView{}, map[key][]*controlv1.TaskView{}
	for _, view := range tasks {
		task := view.GetTask()
		if byID[string(task.GetId())] = view; task.GetDesired() != taskstate.Remove && task.GetRun() == svc.LastRun().GetNumber() {
			history[keyOf(task)] = append(history[keyOf(task)], view)
		}
	}
	for _, status := range svc.Status.GetSlots() {
		task := byID[string(status.GetTask())]
		if task == nil {
			continue
		}
		slo := &Slot{
			Service: svc, Label: status.GetName(), Task: task, Tasks: history[keyOf(task.GetTask())], Node: s.NodeByID(task.GetTask().GetNode()),
			Phase: max(status.GetPhase(), Failing), Wait: time.Duration(max(0, task.GetNextAt()-s.AsOf)), status: status,
		}
		if next := byID[string(status.GetSuccessor())]; !taskstate.Terminal(stateOf(next)) {
			slo.Successor = next
		}
		if slo.Phase == Failing {
			slo.Failure = byID[string(status.GetFailure().GetTask())]
		}
		slots = append(slots, slo)
	}
	slices.SortStableFunc(slots, func(a, b *Slot) int { return natural.Compare(a.Label, b.Label) })
	return slots
}

// Withdrawn reports whether the current task keeps running although it fails its health check.
func (s *Slot) Withdrawn() bool { return s.status.GetWithdrawn() }

// HostRebooted reports whether the host of the current task has started again, and its agent has not reported the end of the task.
func (s *Slot) HostRebooted() bool {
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

// RecentFailure returns the time at which the task before the current one has failed, if that was in the last minutes, or 0.
func (s *Slot) RecentFailure(now int64) int64 {
	if len(s.Tasks) < 2 || s.Task != s.Tasks[0] {
		return 0
	}
	task, before := slot.FromList(s.Task), slot.FromList(s.Tasks[1])
	if at := changedAt(s.Tasks[1]); task.Restarts(&before) && time.Duration(now-at) <= failureMemory {
		return at
	}
	return 0
}

// Runs reports whether the task of the slot gets connections. It also does between the failures of a crash loop.
func (s *Slot) Runs() bool { return s.status.GetRunning() }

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
