package health

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// helped is a container that is its own helper. The fixture counts the checks that the runtime starts.
type helped struct {
	exec.Controller
	startErr error
	run      func(ctx context.Context, output io.Writer) (exec.Exit, error)

	starts, runs, closes int
}

func (h *helped) StartCheckHelper(context.Context) (exec.CheckHelper, error) {
	if h.starts++; h.startErr != nil {
		return nil, h.startErr
	}
	return h, nil
}

func (h *helped) Run(ctx context.Context, _ []string, output io.Writer) (exec.Exit, error) {
	h.runs++
	return h.run(ctx, output)
}

func (h *helped) Close() { h.closes++ }

// eachSecond returns a check that makes a container unhealthy at its first failure.
func eachSecond() *modelv1.HealthCheck {
	return command(&modelv1.HealthCheck{Interval: int64(time.Second), Timeout: int64(10 * time.Second), Retries: 1})
}

func TestOneHelperRunsAllChecksAndEndsWithThem(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, eachSecond(), "exit 0")
		c := &helped{Controller: f.agent()}
		c.run = func(ctx context.Context, output io.Writer) (exec.Exit, error) {
			if c.runs < 5 {
				return exec.Exit{}, nil
			}
			io.WriteString(output, "connecting")
			<-ctx.Done()
			return exec.Exit{}, ctx.Err()
		}
		err := AwaitUnhealthy(t.Context(), c, discard)
		if want := UnhealthyError("unhealthy: the check took longer than 10s: connecting"); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
		if c.starts != 1 || c.runs != 5 || c.closes != 1 || f.count() != 0 {
			t.Errorf("%d starts, %d runs, %d closes and %d checks by the runtime; want 1, 5, 1 and 0", c.starts, c.runs, c.closes, f.count())
		}
	})
}

func TestTheRuntimeDecidesAfterAFailureOfTheHelper(t *testing.T) {
	t.Parallel()
	for script, want := range map[string]error{"sleep 9s; exit 0": nil, "sleep 9s; echo down; exit 1": UnhealthyError("unhealthy: down")} {
		synctest.Test(t, func(t *testing.T) {
			c := &helped{Controller: newFixture(t, eachSecond(), script).agent()}
			c.run = func(ctx context.Context, output io.Writer) (exec.Exit, error) {
				io.WriteString(output, "of the first attempt")
				<-ctx.Done() // it uses up the time of the check
				return exec.Exit{}, exec.ErrHelperFailed
			}
			if err := AwaitHealthy(t.Context(), c, discard); !errors.Is(err, want) || c.closes != 1 {
				t.Errorf("%s: got %v after %d closes, want %v after 1", script, err, c.closes, want)
			}
		})
	}
}

func TestAHelperThatCannotStartIsTriedRarelyAndLoggedOnce(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		err                  error
		starts, checks, logs int
	}{
		{exec.ErrNoHelper, 1, 30, 0},
		{errors.New("permission denied"), 3, 30, 1},
		{exec.ErrGone, 40, 0, 0}, // never healthy, so the first checks are quick
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, eachSecond(), "exit 0")
			c := &helped{Controller: f.agent(), startErr: tt.err}
			ctx, stop := context.WithTimeout(t.Context(), 30*time.Second+time.Millisecond)
			defer stop()
			var log strings.Builder
			err := AwaitUnhealthy(ctx, c, Config{Log: slog.New(slog.NewTextHandler(&log, nil))})
			logs := strings.Count(log.String(), "without their helper")
			if !errors.Is(err, context.DeadlineExceeded) || c.starts != tt.starts || f.count() != tt.checks || logs != tt.logs {
				t.Errorf("got %v after %d starts, %d checks and %d log records; want %+v", err, c.starts, f.count(), logs, tt)
			}
		})
	}
}
