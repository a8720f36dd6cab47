package state

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/natural"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicestatus"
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
	// NoNode means that no node satisfies the constraints of a global service, or that all of them are left out.
	NoNode
	// ProgramEnded means that a task of a service with a port or a health check has completed.
	ProgramEnded
	// NotUpdated means that a replica keeps an earlier version after the end of its update.
	NotUpdated
	// MisplacedData means that a task has filled a VOLUME of its image while its named volume is empty.
	MisplacedData
)

// A Service is a service with its slots.
type Service struct {
	*controlv1.ServiceView
	// Status is computed from the lists, so that it matches their tasks and the present time. It hides that of the view.
	Status *controlv1.ServiceStatus
	Name   string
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
			if bytes.Equal(t.GetTask().GetId(), s.Status.GetUpdateFailure().GetTask()) {
				return slo, t
			}
		}
	}
	return nil, nil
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
func (s *Service) Up() int { return int(s.Status.GetRunning()) }

// Wanted returns the number of slots that should run now.
func (s *Service) Wanted() int { return int(s.GetDesired()) }

// Needed returns the number of tasks that should run now, also on the nodes that are left out. An idle job needs none, and neither
// does a slot whose task has completed.
func (s *Service) Needed() int {
	open := int(s.Status.GetDesired() - min(s.Status.GetDesired(), s.Status.GetCompleted()))
	switch {
	case s.IsIdle():
		return 0
	case s.IsJob():
		return min(open, s.Wanted())
	case s.Trouble == ProgramEnded:
		return s.Wanted()
	}
	return open
}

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
		if stack := spec.GetLabels()[clusterspec.StackLabel]; shell.IsPlain(stack) {
			svc.Stack = stack
		}
		svc.Status = servicestatus.FromViews(view, tasks[id], s.nodeRecord, s.AsOf)
		svc.Slots = s.slots(svc, tasks[id])
		if svc.Trouble = trouble(svc); svc.Trouble != NoTrouble {
			svc.Findings = f.findings[id]
		}
		s.Services, s.services[svc.Name] = append(s.Services, svc), svc
	}
	slices.SortFunc(s.Services, func(a, b *Service) int { return natural.Compare(a.Name, b.Name) })
	for _, svc := range s.Services {
		for _, s := range svc.Slots {
			s.account(f)
		}
	}
}

// nodeRecord returns the record of a node, or nil.
func (s *Swarm) nodeRecord(x id.ID) *modelv1.Node {
	if n := s.NodeByID(x.Bytes()); n != nil {
		return n.GetNode()
	}
	return nil
}

// troubles has the reasons of a status that need an operator.
var troubles = map[controlv1.ServiceStatus_Reason]Trouble{
	servicestatus.RunFailed: RunFailed, servicestatus.UpdatePaused: UpdatePaused, servicestatus.NoRestart: TaskFails,
	servicestatus.RegistryUnreachable: TaskFails, servicestatus.MissingImage: TaskFails, servicestatus.ProgramEnded: ProgramEnded,
	servicestatus.TaskFails: TaskFails, servicestatus.OnlyLoopback: OnlyLoopback, servicestatus.TaskWaits: TaskWaits, servicestatus.NoNode: NoNode,
	servicestatus.NotUpdated: NotUpdated,
}

func trouble(s *Service) Trouble {
	switch t := troubles[s.Status.GetReason()]; {
	case s.GetService().GetRemoving(), t == RunFailed && s.LastRun().GetState() == modelv1.JobRunState_JOB_RUN_STATE_STOPPED: // by an operator
		return NoTrouble
	case t == TaskFails && len(s.In(Failing)) == 0: // the next attempt is under way
		return TaskWaits
	case t != NoTrouble:
		return t
	case s.Status.GetReason() == servicestatus.LeftOut && s.Status.GetDown():
		return NoNode
	case s.GetMountFault() != nil:
		return MisplacedData
	}
	return NoTrouble
}
