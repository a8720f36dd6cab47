package workload

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/moby/sys/signal"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/subprocess"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

const (
	// commandTimeout limits the command of a service. After it, the command is killed and has failed.
	commandTimeout = 30 * time.Second
	// maxCommandOutput limits how much of its output is kept, in bytes. A fault has the last line of that.
	maxCommandOutput = 4 << 10
)

// announce runs the reload command of a task and sends its signal, after its files have changed. It skips a container that is not running.
func (t *task) announce(ctx context.Context, s *workloadv1.TaskState) error {
	ctx, stop := context.WithTimeout(ctx, commandTimeout)
	defer stop()
	if err := notify(ctx, t.cfg.Container(t.id), s.GetSettings()); err != nil && !errors.Is(err, exec.ErrGone) {
		return err
	}
	s.Announced = s.GetPublished()
	return saveState(t.dir, s)
}

// notify runs the command before it sends the signal, so that the command can prepare what the program reads.
func notify(ctx context.Context, container exec.Controller, settings *modelv1.ServiceIdentity) error {
	if line := settings.GetCommand(); line != "" {
		if err := runCommand(ctx, container, line); err != nil {
			return err
		}
	}
	if settings.GetSignal() == "" {
		return nil
	}
	sig, err := signal.ParseSignal(settings.GetSignal())
	if err != nil {
		return err
	}
	return container.Signal(ctx, sig)
}

func runCommand(ctx context.Context, container exec.Controller, line string) error {
	output := exec.NewOutput(maxCommandOutput)
	process, err := container.Exec(ctx, exec.ProcessSpec{ID: "identity", Args: []string{"/bin/sh", "-c", line}, Stdout: output, Stderr: output})
	if err != nil {
		return err
	}
	switch exit, err := process.Wait(); {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("its command has not ended within %v", commandTimeout)
	case err != nil:
		return err
	case exit.Code != 0:
		return fmt.Errorf("its command has ended with %d%s", exit.Code, subprocess.LastLine([]byte(output.String())).Suffix())
	}
	return nil
}
