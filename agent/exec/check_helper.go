package exec

import (
	"context"
	"errors"
	"io"
)

// CheckProcess is the ID of the process of a health check, and also that of a [CheckHelper]. So a container has only one of
// them, and the next check ends whichever a killed agent has left behind.
const CheckProcess = "health"

var (
	// ErrNoHelper means that a container was created without a [CheckHelper].
	ErrNoHelper = errors.New("the container has no helper for health checks")

	// ErrHelperFailed means that a [CheckHelper] has no result for a command. That says nothing about the container. The caller
	// must close the helper, and can then run the command with Controller.Exec.
	ErrHelperFailed = errors.New("the helper for health checks has no result")
)

// A CheckHelper is a process that stays in a container and starts the command of its health check on request. That costs a small
// part of the CPU time of Controller.Exec. Only one goroutine may use a CheckHelper.
type CheckHelper interface {
	// Run runs a command as Controller.Exec does without further settings, writes the beginning of its output, and returns its
	// exit. If ctx ends first, Run kills the command with all its descendants and returns the error of ctx. Any other error is
	// [ErrHelperFailed], also that of a command that the helper cannot start.
	Run(ctx context.Context, args []string, output io.Writer) (Exit, error)
	// Close ends the helper. It needs a few seconds at most, even if the runtime does not answer.
	Close()
}
