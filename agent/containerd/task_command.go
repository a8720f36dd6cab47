package containerd

import (
	"context"
	"errors"

	"github.com/skep-project/skep/agent/containerd/containerinit"
	"github.com/skep-project/skep/agent/exec"
)

// labelCommandStarted is set before the command of an interactive one-off job is started.
const labelCommandStarted = "skep.command-started"

// execTaskCommand starts the command for which a container waits.
func (c *controller) execTaskCommand(ctx context.Context, s exec.ProcessSpec) (exec.Process, error) {
	argv, err := c.takeCommand(c.withNamespace(ctx))
	if err != nil {
		return nil, err
	}
	end := func(succeeded bool) {
		ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), endTimeout)
		defer stop()
		sig := containerinit.CommandFailed
		if succeeded {
			sig = containerinit.CommandSucceeded
		}
		_ = c.Signal(ctx, sig) // without it, the container ends a minute later
	}
	s.Args, s.TaskCommand = argv, false
	p, err := c.Exec(ctx, s)
	if err != nil {
		end(false)
		return nil, err
	}
	return taskCommand{p, end}, nil
}

// takeCommand returns the command of a running container to only one caller, also across restarts of the agent.
func (c *controller) takeCommand(ctx context.Context) ([]string, error) {
	leave, err := c.locks.Lock(ctx, c.ContainerID())
	if err != nil {
		return nil, err
	}
	defer leave()
	if _, err := c.firstProcess(ctx, c.spec.Task); err != nil {
		return nil, err
	}
	found, labels, err := c.load(ctx)
	if err != nil {
		return nil, err
	}
	what := "start the command of container " + c.ContainerID()
	spec, err := found.Spec(ctx)
	if err != nil {
		return nil, c.wrapError(what, err)
	}
	if !containerinit.Awaits(spec.Process.Args) || labels[labelCommandStarted] != "" {
		return nil, errors.New("the command of the task was started already")
	}
	argv, _, _ := containerinit.Unwrap(spec.Process.Args, nil)
	_, err = found.SetLabels(ctx, map[string]string{labelCommandStarted: "true"})
	return argv, c.wrapError(what, err)
}

// A taskCommand is a process with which its container ends.
type taskCommand struct {
	exec.Process
	end func(succeeded bool)
}

// Wait also ends the container.
func (c taskCommand) Wait() (exec.Exit, error) {
	exit, err := c.Process.Wait()
	c.end(err == nil && exit.Code == 0)
	return exit, err
}
