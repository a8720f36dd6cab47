package exec

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/containerd/errdefs"
)

var (

	// ErrGone means that the container does not exist or that its exit is unknown. A task
	// that was started ends in FAILED.
	ErrGone = errors.New("the container is gone")

	// ErrNoConnection means that a running container has not accepted a connection.
	ErrNoConnection = errors.New("no connection")

	// ErrOrphaned means that a task has no container that it could continue. It must not start one, because it has
	// already run or its addresses may be in use. The task ends in ORPHANED, so that it gets a successor under every
	// restart policy.
	ErrOrphaned = errors.New("task: its container did not exist any more when the swarm or the node's disk was restored")

	// ErrRegistryUnreachable matches a rejection whose registry has said nothing about the image.
	ErrRegistryUnreachable = errors.New("the registry does not answer")

	// ErrUnavailable means that the runtime does not answer. The task's runner retries
	// without limit, because the containers may still run.
	ErrUnavailable = fmt.Errorf("the container runtime does not answer: %w", errdefs.ErrUnavailable)
)

// Unavailable reports whether err means that the runtime does not answer:
// [ErrUnavailable], or the error of containerd's client for it.
func Unavailable(err error) bool {
	return errors.Is(err, ErrUnavailable) || errdefs.IsUnavailable(err)
}

// LogLevel returns the level at which to log an error of the runtime. It is info if the
// runtime does not answer: that is normal while the host boots, and the agent logs one
// warning if it lasts. Other errors are warnings.
func LogLevel(err error) slog.Level {
	if errors.Is(err, ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
		return slog.LevelInfo
	}
	return slog.LevelWarn
}
