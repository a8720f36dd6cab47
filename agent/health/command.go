package health

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/skep-project/skep/agent/exec"
)

// checksWithoutHelper is the number of checks that the runtime starts after a helper has failed. So a container in which every
// helper fails costs little more than one that has none.
const checksWithoutHelper = 10

// A commandRunner runs the command of a check: through the container's helper if that works, and otherwise through the runtime.
type commandRunner struct {
	log *slog.Logger

	helper      exec.CheckHelper // nil while none runs
	hasNoHelper bool             // the container was created without one
	skips       int              // checks until the next attempt to start a helper
	logged      bool             // a failure of a helper is in the log
}

// run runs the command and returns its exit and output. After a failure of the helper, the command runs again with its whole time limit.
func (r *commandRunner) run(ctx context.Context, c exec.Controller, args []string, limit time.Duration) (exec.Exit, *exec.Output, error) {
	if r.hasNoHelper || r.skips > 0 {
		r.skips = max(0, r.skips-1)
		return runByRuntime(ctx, c, args, limit)
	}
	exit, output, helperErr := r.runByHelper(ctx, c, args, limit)
	switch {
	case errors.Is(helperErr, exec.ErrNoHelper):
		r.hasNoHelper = true
		return runByRuntime(ctx, c, args, limit)
	case !errors.Is(helperErr, exec.ErrHelperFailed):
		return exit, output, helperErr
	}
	r.closeHelper()
	r.skips = checksWithoutHelper
	exit, output, err := runByRuntime(ctx, c, args, limit)
	if err == nil && !r.logged { // otherwise the cause can be the end of the container, or a fault that the check reports
		r.logged = true
		r.log.LogAttrs(ctx, slog.LevelInfo, "running some health checks without their helper, which costs more CPU time",
			slog.String("container", c.ContainerID()), slog.Any("err", helperErr))
	}
	return exit, output, err
}

func (r *commandRunner) runByHelper(ctx context.Context, c exec.Controller, args []string, limit time.Duration) (exec.Exit, *exec.Output, error) {
	output := exec.NewOutput(maxReason)
	if r.helper == nil {
		if err := r.startHelper(ctx, c, limit); err != nil {
			return exec.Exit{}, output, err
		}
	}
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	exit, err := r.helper.Run(ctx, args, output)
	return exit, output, err
}

// startHelper returns [exec.ErrHelperFailed] if the runtime could still start the command itself.
func (r *commandRunner) startHelper(ctx context.Context, c exec.Controller, limit time.Duration) error {
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	helper, err := c.StartCheckHelper(ctx)
	switch {
	case err == nil:
		r.helper = helper
		return nil
	case errors.Is(err, exec.ErrNoHelper), errors.Is(err, exec.ErrGone), exec.Unavailable(err):
		return err
	}
	return fmt.Errorf("%w: %w", exec.ErrHelperFailed, err)
}

func runByRuntime(ctx context.Context, c exec.Controller, args []string, limit time.Duration) (exec.Exit, *exec.Output, error) {
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	output := exec.NewOutput(maxReason)
	p, err := c.Exec(ctx, exec.ProcessSpec{ID: exec.CheckProcess, Args: args, Stdout: output, Stderr: output})
	if err != nil {
		return exec.Exit{}, output, err
	}
	exit, err := p.Wait()
	return exit, output, err
}

// closeHelper ends the helper, if one runs.
func (r *commandRunner) closeHelper() {
	if r.helper != nil {
		r.helper.Close()
		r.helper = nil
	}
}
