package state

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/manager/orchestrate"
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
	// TaskWaits means that a slot is Waiting, or that a node gets no task of a global service.
	TaskWaits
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
func (v *Service) Spec() *modelv1.ServiceSpec { return v.GetService().GetSpec() }

// ID returns the id of the service as text.
func (v *Service) ID() string { return formatter.ID(v.GetService().GetId()) }

// ShortName returns the name without that of the stack.
func (v *Service) ShortName() string {
	if v.Stack == "" {
		return v.Name
	}
	return strings.TrimPrefix(v.Name, v.Stack+"_")
}

// IsJob reports whether the tasks are meant to end.
func (v *Service) IsJob() bool { return orchestrate.IsJob(v.Spec()) }

// IsGlobal reports whether the service has a task on each node.
func (v *Service) IsGlobal() bool { return orchestrate.HasNodeSlots(v.Spec()) }

// LastRun returns the last run of a job, or nil.
func (v *Service) LastRun() *modelv1.JobRun { return orchestrate.LastRun(v.GetService()) }

// UpdateState returns the state of the last update.
func (v *Service) UpdateState() modelv1.UpdateState { return v.GetService().GetUpdate().GetState() }

// Updating reports whether an update or a rollback is in progress.
func (v *Service) Updating() bool {
	return v.UpdateState() == modelv1.UpdateState_UPDATE_STATE_UPDATING || v.UpdateState() == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED
}

// Paused reports whether an update or a rollback waits for an operator.
func (v *Service) Paused() bool {
	return v.UpdateState() == modelv1.UpdateState_UPDATE_STATE_PAUSED || v.UpdateState() == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED
}

// In returns the slots that are in one of the phases.
func (v *Service) In(phases ...Phase) []*Slot {
	return Where(v.Slots, func(t *Slot) bool { return slices.Contains(phases, t.Phase) })
}

// Up returns the number of slots that run.
func (v *Service) Up() int { return len(Where(v.Slots, (*Slot).Runs)) }

// Wanted returns the number of slots that should run now.
func (v *Service) Wanted() int { return int(v.GetDesired()) }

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
		v := &Service{ServiceView: view, Name: cmp.Or(spec.GetName(), formatter.ID([]byte(id)))}
		if view.GetService().GetRemoving() && uses[v.Name] > 1 { // the name is free before the last task has ended
			v.Name = v.ID()
		}
		if stack := spec.GetLabels()[stackspec.NamespaceLabel]; plainName.MatchString(stack) {
			v.Stack = stack
		}
		v.Slots = s.slots(v, tasks[id])
		if v.Trouble = trouble(v); v.Trouble != NoTrouble {
			v.Findings = f.findings[id]
		}
		s.Services, s.services[v.Name] = append(s.Services, v), v
	}
	slices.SortFunc(s.Services, func(a, b *Service) int { return formatter.CompareNatural(a.Name, b.Name) })
	for _, v := range s.Services {
		for _, t := range v.Slots {
			t.account(f)
		}
	}
}

func trouble(v *Service) Trouble {
	switch run := v.LastRun().GetState(); {
	case v.GetService().GetRemoving():
		return NoTrouble
	case run == modelv1.JobRunState_JOB_RUN_STATE_FAILED, run == modelv1.JobRunState_JOB_RUN_STATE_TIMED_OUT:
		return RunFailed
	case v.Paused():
		return UpdatePaused
	case len(v.In(Failing)) > 0:
		return TaskFails
	case len(v.In(Waiting)) > 0, v.GetService().GetRefusal() != "":
		return TaskWaits
	}
	return NoTrouble
}
