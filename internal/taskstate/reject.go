package taskstate

import "errors"

var (
	// ErrRejected means that the task can never run on this node: its image does not
	// exist, the source of a mount is missing, or its spec is invalid. The task ends in
	// REJECTED without a retry.
	ErrRejected = errors.New("rejected")
)

// Reject returns err marked as [ErrRejected], with the same message.
func Reject(err error) error {
	if err == nil {
		return nil
	}
	return rejected{err}
}

type rejected struct{ error }

func (r rejected) Unwrap() error { return r.error }

func (r rejected) Is(target error) bool { return target == ErrRejected }
