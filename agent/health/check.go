package health

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxReason limits the length of an [UnhealthyError] in bytes. The rest of the output is
	// discarded.
	maxReason = 512
	// answerTimeout is the time in which a runtime that works answers a simple question.
	answerTimeout = 2 * time.Second
)

// A result is the outcome of one check.
type result struct {
	success bool
	reason  string      // of the failure
	pauses  exec.Pauses // of the container, after a failure
	answer  modelv1.ProbeAnswer
}

// check runs the check's command or probe once. It returns an error if that says nothing about the
// container, because the runtime does not answer or the container has ended. known is the best answer to the probe so far.
// With mustBeReachable, an answer on loopback alone is a failure.
func check(ctx context.Context, c exec.Controller, command *commandRunner, h *modelv1.HealthCheck, known modelv1.ProbeAnswer, mustBeReachable bool) (r result, err error) {
	if h.GetProbe() != nil {
		r, err = runProbe(ctx, c, h, known)
	} else {
		r, err = runCommand(ctx, c, command, h)
	}
	if mustBeReachable && r.answer == modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK {
		r = onlyLoopback(h)
	}
	if err == nil && !r.success {
		r.pauses, err = pausesOf(ctx, c)
	}
	return r, err
}

func runCommand(ctx context.Context, c exec.Controller, command *commandRunner, h *modelv1.HealthCheck) (result, error) {
	limit := time.Duration(h.GetTimeout())
	exit, output, err := command.run(ctx, c, h.GetTest()[1:], limit)
	switch {
	case err == nil && exit.Code == 0:
		return result{success: true}, nil
	case err == nil && words(output) == "":
		return failure(fmt.Sprintf("the check exited with code %d", exit.Code)), nil
	case err == nil:
		return failure(words(output)), nil
	case errors.Is(err, context.DeadlineExceeded):
		return failure(fmt.Sprintf("the check took longer than %v: %s", limit, words(output))), nil
	case exec.Unavailable(err) || errors.Is(err, exec.ErrGone):
		return result{}, err
	default:
		return failure(err.Error()), nil
	}
}

// pausesOf returns the pauses of a container, or an error if the runtime does not answer.
// A check can then take too long although its container is healthy.
func pausesOf(ctx context.Context, c exec.Controller) (exec.Pauses, error) {
	ctx, stop := context.WithTimeout(ctx, answerTimeout)
	defer stop()
	h, err := c.Health(ctx)
	return h.Pauses, err
}

// words returns the output on one line.
func words(output *exec.Output) string {
	return strings.Join(strings.Fields(strings.ToValidUTF8(output.String(), "?")), " ")
}

// failure returns the result of a check that failed.
func failure(why string) result {
	return result{reason: rpc.OneLine(phrase.Unhealthy.With(strings.TrimSuffix(why, ": ")), maxReason)}
}
