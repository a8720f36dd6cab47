package progress

import (
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A DownError is the fault of an update or rollback that has left its service without an available task.
type DownError struct {
	// CanRollBack is true if an update is paused, so that a rollback returns to the revision before it.
	CanRollBack bool

	service string
	// problem says how the service is down.
	problem string
	cause   error
}

// Error returns the cause, followed by the outage.
func (e *DownError) Error() string {
	return e.cause.Error() + "; service " + e.service + " " + e.problem
}

// Unwrap returns the cause.
func (e *DownError) Unwrap() error { return e.cause }

// withOutage returns fault as a DownError, unless a task may serve or a slot returns to its former revision.
func (v *View) withOutage(fault error) error {
	svc := v.service.GetService()
	paused := svc.GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_PAUSED
	problem := formatter.ServiceDown
	for _, view := range v.tasks {
		t := slot.FromList(view) // a group reads lists
		fallsBack := t.Observed == taskstate.Rejected && view.GetTask().GetMemory().GetFallbackRevision() != 0
		startsFormer := !t.Ended() && t.Revision != svc.GetTarget()
		returns := paused && (fallsBack || startsFormer)
		if t.Wanted() && taskstate.Withdrawn(t.Observed, t.Readiness) {
			problem = formatter.ServiceWithdrawn
		} else if serves(view) || t.Wanted() && returns && view.GetUnknownSince() == 0 {
			return fault
		}
	}
	return &DownError{CanRollBack: paused, service: svc.GetSpec().GetName(), problem: problem, cause: fault}
}
