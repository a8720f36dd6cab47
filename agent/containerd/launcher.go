package containerd

import (
	"context"
	"errors"
	"path"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/oci"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/containerd/containerinit"
	"github.com/skep-project/skep/internal/secretenv"
	"github.com/skep-project/skep/internal/tarcopy"
	"github.com/skep-project/skep/internal/taskstate"
)

// In a container with secret variables, and in that of an interactive one-off job, each process starts as the launcher of package containerinit.

// lookTimeout limits the search for a program in a container, whose mounts can hang. After it, only the launcher searches.
const lookTimeout = 10 * time.Second

func (c *controller) hasSecretVariables() bool {
	return secretenv.Any(c.spec.Template.GetContainer().GetEnv())
}

// withLauncher must follow all options that set variables.
func (c *controller) withLauncher() oci.SpecOpts {
	return func(_ context.Context, _ oci.Client, _ *containers.Container, s *specs.Spec) error {
		secrets, awaits := c.hasSecretVariables(), c.spec.OneOff.GetInteractive()
		if !secrets && !awaits {
			return nil
		}
		program, err := ownProgram(containerinit.LauncherPath)
		if err != nil {
			return err
		}
		s.Mounts = append(s.Mounts, program)
		if secrets {
			s.Mounts = append(s.Mounts, c.variablesMount())
			c.markSecretVariables(s.Process.Env)
		}
		s.Process.Args, s.Process.Env = containerinit.Wrap(s.Process.Args, s.Process.Env)
		if awaits {
			s.Process.Args = containerinit.Awaiting(s.Process.Args)
		}
		return nil
	}
}

// markSecretVariables leaves the secret variables in env to the launcher. They still have the text of the template.
func (c *controller) markSecretVariables(env []string) {
	secret := map[string]bool{}
	for _, v := range c.spec.Template.GetContainer().GetEnv() {
		secret[v] = secretenv.Is(v)
	}
	for i, v := range env {
		if name, _, _ := strings.Cut(v, "="); secret[v] {
			env[i] = name + "=" + containerinit.FromFile
		}
	}
}

// checkFirstProgram rejects a created container whose launcher will not find the program, as runc does without a launcher.
func (c *controller) checkFirstProgram(ctx context.Context, found client.Container, task client.Task) error {
	if !c.hasSecretVariables() || c.spec.OneOff.GetInteractive() {
		return nil
	}
	spec, err := found.Spec(ctx)
	if err != nil {
		return c.startError(err)
	}
	missing := c.checkLaunch(ctx, task, spec.Process)
	if missing == nil {
		return nil
	}
	if err := c.deleteProcess(ctx, found, client.WithProcessKill); err != nil {
		return c.startError(err)
	}
	return taskstate.Reject(missing)
}

// checkLaunch returns runc's error for the program behind a launcher. It returns nil without a launcher, and in doubt.
func (c *controller) checkLaunch(ctx context.Context, task client.Task, p *specs.Process) error {
	argv, env, wrapped := containerinit.Unwrap(p.Args, p.Env)
	if !wrapped || len(programPaths(argv[0], env)) > maxResolvedPaths {
		return nil
	}
	root, err := c.rootOf(task.Pid(), c.spec.Task)
	if err != nil {
		return nil // the start reports that the container has ended
	}
	result := make(chan error, 1)
	go func() { // ends when the file systems answer
		_, err := containerinit.LookPath(argv[0], searchPath(env), func(file string) error { return checkProgram(root, p.Cwd, file) })
		result <- errors.Join(err, root.Close())
	}()
	ctx, stop := context.WithTimeout(ctx, lookTimeout)
	defer stop()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return nil
	}
}

// checkProgram returns an error if no user of a container can execute a file.
func checkProgram(root *tarcopy.Tree, workdir, file string) error {
	if !path.IsAbs(file) {
		file = workdir + "/" + file
	}
	switch info, err := root.Stat(file); {
	case isMissing(err):
		return errors.Unwrap(err)
	case err != nil:
	case info.IsDir():
		return syscall.EISDIR
	case info.Mode()&0o111 == 0:
		return syscall.EACCES
	}
	return nil
}
