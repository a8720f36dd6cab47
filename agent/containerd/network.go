package containerd

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/containerd/containerd/v2/pkg/oci"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/userns"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// errNoNetwork rejects a task with networks if there is no Config.Network.
var errNoNetwork = taskstate.Reject(errors.New("this node cannot connect containers to networks"))

// attach creates the network namespace of a task with networks. It returns nil for a task
// without networks, which uses the network of its host.
func (c *controller) attach(ctx context.Context, tmpl *modelv1.TaskTemplate) (*exec.NetworkNamespace, error) {
	if len(tmpl.GetNetworks()) == 0 {
		return nil, nil
	}
	if c.cfg.Network == nil {
		return nil, errNoNetwork
	}
	create, err := c.namespaceCreator()
	if err != nil {
		return nil, err
	}
	ns, err := c.cfg.Network.Attach(ctx, c.spec.Task, c.spec.CreatedIndex, create)
	switch {
	case errors.Is(err, taskstate.ErrRejected):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("connect task %s to its networks: %w", c.ContainerID(), err)
	}
	return &ns, nil
}

// restoreNetwork repairs what the container has lost if the host was rebooted after its creation: the network namespace
// and, after a power failure, the content of the files for name resolution.
func (c *controller) restoreNetwork(ctx context.Context) error {
	ns, err := c.attach(ctx, c.spec.Template)
	if err != nil {
		return err
	}
	tmpl, err := placeholder.Expand(c.spec.Placeholders())
	if err == nil {
		err = taskstate.Reject(completePlugin(c.spec, tmpl))
	}
	if err == nil {
		_, err = c.writeFiles(c.spec, tmpl.GetContainer(), ns)
	}
	return err
}

// detach deletes the namespaces of a container, whose name is the id of its task, and frees its user ids.
func (r *Runtime) detach(ctx context.Context, container string) error {
	task, err := id.Parse(container)
	if err == nil && r.cfg.Network != nil {
		err = r.cfg.Network.Detach(ctx, task)
	}
	if err != nil {
		return fmt.Errorf("disconnect container %s from its networks: %w", container, err)
	}
	if err := userns.Delete(r.usernsPath(container)); err != nil {
		return err
	}
	return r.ranges.Release(task)
}

// removeTaskFiles ends the task's guard, deletes its network namespace, its log and its directories, and ends its use of
// volumes. It removes the task's own directory last, because List finds the remains by it.
func (c *controller) removeTaskFiles(ctx context.Context) error {
	if c.cfg.Guards != nil {
		if _, err := c.cfg.Guards.End(ctx, c.spec.Task); err != nil {
			return err
		}
	}
	if err := c.detach(ctx, c.ContainerID()); err != nil {
		return err
	}
	if err := errors.Join(c.unmountFiles(c.ContainerID()), c.detachIdentity(c.spec.Task)); err != nil {
		return err
	}
	if err := os.RemoveAll(c.pipesDir(c.ContainerID())); err != nil {
		return err
	}
	c.gate.Forget(c.ContainerID())
	c.releaseSnapshots(ctx, c.spec.Task)
	if c.cfg.Volumes != nil {
		if err := c.cfg.Volumes.Detach(ctx, c.spec.Task); err != nil {
			return fmt.Errorf("detach the volumes of container %s: %w", c.ContainerID(), err)
		}
	}
	if c.cfg.Output != nil {
		if err := c.cfg.Output.Remove(c.spec.Task); err != nil {
			return fmt.Errorf("remove the log: %w", err)
		}
	}
	return os.RemoveAll(c.taskDir(c.ContainerID()))
}

// withNetwork makes the container join its network namespace, or use the host's if ns is
// nil.
func withNetwork(ns *exec.NetworkNamespace) oci.SpecOpts {
	if ns == nil {
		return oci.WithHostNamespace(specs.NetworkNamespace)
	}
	return oci.WithLinuxNamespace(specs.LinuxNamespace{Type: specs.NetworkNamespace, Path: ns.Path})
}
