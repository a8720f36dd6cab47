package convergence

import (
	"errors"
)

// ErrRemoved reports that the service was removed during the wait.
var ErrRemoved = errors.New("the service was removed during the wait")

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

// An ImageError reports that the registry does not have the image of a service, and neither have the nodes.
type ImageError struct{ reason string }

func (e *ImageError) Error() string { return e.reason }

// A RunError reports that the last run of a job did not complete. Only another run can succeed.
type RunError struct{ reason string }

func (e *RunError) Error() string { return e.reason }

// A hintedError knows the next command.
type hintedError struct {
	error
	hint string
	// isPartial is true if the service has reached its goal in part.
	isPartial bool
}

func (e *hintedError) Unwrap() error { return e.error }

func withHint(err error, hint string) error { return &hintedError{error: err, hint: hint} }

func isPartial(err error) bool {
	hinted, ok := errors.AsType[*hintedError](err)
	return ok && hinted.isPartial
}

// HintOf returns the next command for the Fault or the Partial of an [Outcome]. service is the name of the service.
func HintOf(err error, service string) string {
	if hinted, ok := errors.AsType[*hintedError](err); ok {
		return hinted.hint
	}
	if errors.As(err, new(*ImageError)) {
		return "ctl service update --image IMAGE " + service
	}
	if down, ok := errors.AsType[*DownError](err); ok && down.CanRollBack {
		return `"ctl service rollback ` + service + `" returns to the former revision`
	}
	if errors.As(err, new(*RunError)) {
		return `"ctl service update --force ` + service + `" starts another run`
	}
	return `"ctl service ps ` + service + ` --no-trunc" shows why`
}
