package containerd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/oci"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/taskstate"
)

// errNoGuards rejects a task of an exclusive service if there is no Config.Guards.
var errNoGuards = taskstate.Reject(errors.New("this node cannot run exclusive services"))

// fenceVariable is the variable with the creation index of the task. It is greater in each successor, so storage can
// refuse the writes of an earlier container.
const fenceVariable = "SKEP_FENCE"

// startGuard starts the guard of a container of an exclusive service. When it returns, no other container of the slot
// runs.
func (c *controller) startGuard(ctx context.Context) error {
	if !c.spec.Exclusive {
		return nil
	}
	return c.cfg.Guards.Start(ctx, c.spec.Task, c.spec.CreatedIndex)
}

// withGuard makes the container of an exclusive service join the PID namespace of its guard, and end with it.
func (c *controller) withGuard() oci.SpecOpts {
	if !c.spec.Exclusive {
		return func(context.Context, oci.Client, *containers.Container, *oci.Spec) error { return nil }
	}
	files := readOnly(c.cfg.Guards.Files(c.spec.Task), exec.GuardFiles)
	return oci.Compose(
		oci.WithLinuxNamespace(specs.LinuxNamespace{Type: specs.PIDNamespace, Path: c.cfg.Guards.Namespace(c.spec.Task)}),
		oci.WithEnv([]string{fenceVariable + "=" + strconv.FormatUint(c.spec.CreatedIndex, 10)}),
		func(_ context.Context, _ oci.Client, _ *containers.Container, s *oci.Spec) error {
			if !slices.ContainsFunc(s.Mounts, hidesGuardFiles) {
				s.Mounts = append(s.Mounts, files)
			}
			return nil
		})
}

// hidesGuardFiles reports whether a mount of the service has a directory or file where the container would see the files
// of its guard. The service's own mount is more important.
func hidesGuardFiles(m specs.Mount) bool {
	return strings.HasPrefix(m.Destination+"/", exec.GuardFiles+"/") || m.Type == "bind" && strings.HasPrefix(exec.GuardFiles, m.Destination+"/")
}

// guardError returns the error of a process that runc has not created. It allows another attempt, with the next lease, if
// the guard has ended: then the container is not the reason.
func (c *controller) guardError(ctx context.Context, err error) error {
	if !c.spec.Exclusive || c.cfg.Guards.Runs(ctx, c.spec.Task) {
		return c.startError(err)
	}
	return fmt.Errorf("start container %s: its lease has ended before: %w", c.ContainerID(), err)
}

// setGuardedProcess gives the guard the process that it must stop.
func (c *controller) setGuardedProcess(ctx context.Context, found client.Container, task client.Task) error {
	if !c.spec.Exclusive {
		return nil
	}
	labels, err := found.Labels(ctx)
	if err != nil {
		return c.startError(err)
	}
	stop, _ := c.stopSettings(labels)
	return c.cfg.Guards.SetProcess(c.spec.Task, task.Pid(), stop)
}
