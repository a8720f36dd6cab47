package state

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/shell"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Trouble is the reason why a service needs an operator. A lost node is no such reason: the swarm replaces its tasks.
type Trouble int

// The values of Trouble.
const (
	NoTrouble Trouble = iota
	// TaskFails means that a slot is Failing.
	TaskFails
	// UpdatePaused means that an update or a rollback has stopped after failures.
	UpdatePaused
	// RunFailed means that the last run of a job has failed or has missed its deadline.
	RunFailed
	// TaskWaits means that a slot is Waiting, that a successor has no node, or that a node gets no task of a global service.
	TaskWaits
	// OnlyLoopback means that a task answers only on loopback: on a published port, or on a port that was reachable before its update.
	OnlyLoopback
	// MisplacedData means that a task has filled a VOLUME of its image while its named volume is empty.
	MisplacedData
)

// A Service is a service with its slots.
type Service struct {
	*controlv1.ServiceView
	Name string
	// Stack is empty if the service belongs to none.
	Stack string
	// Slots are sorted by number, or by node. Of a job, they are those of the last run.
	Slots   []*Slot
	Trouble Trouble
	// Findings are the answer of Explain. Only the first services with trouble have them.
	Findings []*controlv1.Finding
	Usage    Usage
}

// Spec returns the settings of the service.
func (s *Service) Spec() *modelv1.ServiceSpec { return s.GetService().GetSpec() }

// ID returns the id of the service as text.
func (s *Service) ID() string { return formatter.ID(s.GetService().GetId()) }

// ShortName returns the name without that of the stack.
func (s *Service) ShortName() string {
	if s.Stack == "" {
		return s.Name
	}
	return strings.TrimPrefix(s.Name, s.Stack+"_")
}

// IsJob reports whether the tasks are meant to end.
func (s *Service) IsJob() bool { return servicemode.IsJob(s.Spec()) }

// IsGlobal reports whether the service has a task on each node.
func (s *Service) IsGlobal() bool { return servicemode.HasNodeSlots(s.Spec()) }

// LastRun returns the last run of a job, or nil.
func (s *Service) LastRun() *modelv1.JobRun { return servicemode.LastRun(s.GetService()) }

// IsIdle reports whether the service is a job without a run in progress.
func (s *Service) IsIdle() bool {
	return s.IsJob() && s.LastRun().GetState() != modelv1.JobRunState_JOB_RUN_STATE_RUNNING
}

// UpdateState returns the state of the last update.
func (s *Service) UpdateState() modelv1.UpdateState { return s.GetService().GetUpdate().GetState() }

// Updating reports whether an update or a rollback is in progress.
func (s *Service) Updating() bool {
	return rollout.Of(s.GetService()).InProgress
}

// Paused reports whether an update or a rollback waits for an operator.
func (s *Service) Paused() bool {
	return rollout.Of(s.GetService()).Paused
}

// ServesWhilePaused reports whether the update of the service is paused, and nothing else is wrong with the service.
func (s *Service) ServesWhilePaused() bool {
	return s.Trouble == UpdatePaused && s.Up() >= s.Needed() && len(s.In(Failing, Waiting)) == 0
}

// UpdateFailure returns the newest task of the last update that has failed, with its slot. Both are nil if no such task is kept.
func (s *Service) UpdateFailure() (where *Slot, failed *controlv1.TaskView) {
	for _, slo := range s.Slots {
		for _, t := range slo.Tasks {
			ofUpdate := t.GetTask().GetRevision() == s.GetService().GetTarget() && changedAt(t) >= s.GetService().GetUpdate().GetStartedAt()
			hasFailed := slo.failed(t) || t.GetTask().GetStatus().GetReadiness().GetWithdrawn()
			if ofUpdate && hasFailed && t.GetTask().GetCreatedIndex() >= failed.GetTask().GetCreatedIndex() {
				where, failed = slo, t
			}
		}
	}
	return where, failed
}

// Canaries returns the number of slots that an update changes before its promotion, or 0 if it needs none.
func (s *Service) Canaries() int { return int(rollout.Of(s.GetService()).Canaries) }

// AwaitsPromotion reports whether the canaries have passed their monitoring.
func (s *Service) AwaitsPromotion() bool { return rollout.Of(s.GetService()).AwaitsPromotion }

// In returns the slots that are in one of the phases.
func (s *Service) In(phases ...Phase) []*Slot {
	return Where(s.Slots, func(slo *Slot) bool { return slices.Contains(phases, slo.Phase) })
}

// Up returns the number of slots that run.
func (s *Service) Up() int { return len(Where(s.Slots, (*Slot).Runs)) }

// Wanted returns the number of slots that should run now.
func (s *Service) Wanted() int { return int(s.GetDesired()) }

// Needed is Wanted with the nodes that a global service leaves out.
func (s *Service) Needed() int { return int(formatter.DesiredTasks(s.ServiceView)) }

func (s *Swarm) addServices(f *facts) {
	tasks := map[string][]*controlv1.TaskView{}
	for _, t := range f.tasks {
		id := string(t.GetTask().GetService())
		tasks[id] = append(tasks[id], t)
	}
	uses := map[string]int{} // of each name
	for _, view := range f.services {
		uses[view.GetService().GetSpec().GetName()]++
	}
	for _, view := range f.services {
		id, spec := string(view.GetService().GetId()), view.GetService().GetSpec()
		svc := &Service{ServiceView: view, Name: cmp.Or(spec.GetName(), formatter.ID([]byte(id)))}
		if view.GetService().GetRemoving() && uses[svc.Name] > 1 { // the name is free before the last task has ended
			svc.Name = svc.ID()
		}
		if stack := spec.GetLabels()[stackspec.NamespaceLabel]; shell.IsPlain(stack) {
			svc.Stack = stack
		}
		svc.Slots = s.slots(svc, tasks[id])
		if svc.Trouble = trouble(svc); svc.Trouble != NoTrouble {
			svc.Findings = f.findings[id]
		}
		s.Services, s.services[svc.Name] = append(s.Services, svc), svc
	}
	slices.SortFunc(s.Services, func(a, b *Service) int { return formatter.CompareNatural(a.Name, b.Name) })
	for _, svc := range s.Services {
		for _, s := range svc.Slots {
			s.account(f)
		}
	}
}

func trouble(s *Service) Trouble {
	switch run := s.LastRun().GetState(); {
	case s.GetService().GetRemoving():
		return NoTrouble
	case run == modelv1.JobRunState_JOB_RUN_STATE_FAILED, run == modelv1.JobRunState_JOB_RUN_STATE_TIMED_OUT:
		return RunFailed
	case s.Paused():
		return UpdatePaused
	case len(s.In(Failing)) > 0:
		return TaskFails
	case slices.ContainsFunc(s.Slots, s.answersOnlyOnLoopback):
		return OnlyLoopback
	case len(s.In(Waiting)) > 0, s.GetService().GetRefusal() != "", slices.ContainsFunc(s.Slots, (*Slot).successorWaits):
		return TaskWaits
	case s.GetMountFault() != nil:
		return MisplacedData
	}
	return NoTrouble
}

// answersOnlyOnLoopback reports whether the task of a slot runs, but its clients cannot reach the published port that it probes,
// or whether that answer keeps the task of an update from becoming healthy.
func (s *Service) answersOnlyOnLoopback(slot *Slot) bool {
	task := slot.Task.GetTask()
	if task.GetStatus().GetProbeAnswer() != modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK {
		return false
	}
	if !slot.Runs() {
		return holdsSlot(slot.Task) && slot.Phase == Starting
	}
	switch task.GetRevision() {
	case s.GetService().GetTarget():
		return containerspec.PublishedProbePort(s.Spec(), s.GetTemplate()) != 0
	case s.GetService().GetPrevious():
		return containerspec.PublishedProbePort(s.Spec(), s.GetPreviousTemplate()) != 0
	}
	return false // the view does not have the template
}
