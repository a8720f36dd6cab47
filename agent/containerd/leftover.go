package containerd

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	tasksapi "github.com/containerd/containerd/api/services/tasks/v1"
	taskapi "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
)

// A Leftover is a container that this host ran as another node, before the node's state
// was deleted.
type Leftover struct {
	exec.Container
	Cluster, Node id.ID
	Image         string
}

// Leftovers returns the containers that this host ran as another node, ordered by id. It
// omits containers without a file below the state directory: they belong to another
// daemon that uses the same containerd.
func (r *Runtime) Leftovers(ctx context.Context) ([]Leftover, error) {
	const what = "list leftover containers"
	ctx = r.withNamespace(ctx)
	running, err := r.client.TaskService().List(ctx, &tasksapi.ListTasksRequest{})
	if err != nil {
		return nil, r.wrapError(what, errgrpc.ToNative(err))
	}
	found, err := r.client.Containers(ctx, fmt.Sprintf("labels.%q", exec.LabelNode))
	if err != nil {
		return nil, r.wrapError(what, err)
	}
	var out []Leftover
	for _, c := range found {
		l, err := r.leftover(ctx, c)
		switch {
		case errdefs.IsNotFound(err) || err == nil && l == nil:
			continue
		case err != nil:
			return nil, r.wrapError(what+": "+c.ID(), err)
		}
		l.Running = slices.ContainsFunc(running.GetTasks(), func(p *taskapi.Process) bool {
			return p.GetID() == c.ID() && p.GetStatus() != taskapi.Status_STOPPED
		}) || r.hasProcesses(l.Task) // containerd can omit the process of a silent shim
		out = append(out, *l)
	}
	slices.SortFunc(out, func(a, b Leftover) int { return strings.Compare(a.ID, b.ID) })
	return out, nil
}

// leftover returns c as a Leftover if this host ran it as another node, else nil.
func (r *Runtime) leftover(ctx context.Context, c client.Container) (*Leftover, error) {
	record, err := c.Info(ctx, client.WithoutRefreshedMetadata)
	if err != nil {
		return nil, err
	}
	l := &Leftover{Container: containerOf(c.ID(), record.Labels), Image: record.Image}
	l.Cluster, _ = id.Parse(record.Labels[exec.LabelCluster]) // zero if no agent created it
	l.Node, _ = id.Parse(record.Labels[exec.LabelNode])
	if l.Cluster.IsZero() || l.Node.IsZero() || l.Task.String() != l.ID || r.isOwn(*l) {
		return nil, nil
	}
	spec, err := c.Spec(ctx)
	if err != nil {
		return nil, err
	}
	for _, m := range spec.Mounts {
		if filepath.Dir(m.Source) == r.taskDir(l.ID) {
			return l, nil
		}
	}
	return nil, nil
}

func (r *Runtime) isOwn(l Leftover) bool { return l.Cluster == r.cfg.Cluster && l.Node == r.cfg.Node }

// RemoveLeftover stops a container that Leftovers returned, with its own signal and grace
// period, and removes it.
func (r *Runtime) RemoveLeftover(ctx context.Context, l Leftover) error {
	if r.isOwn(l) {
		return fmt.Errorf("remove leftover container %s: it belongs to this node: %w", l.ID, errdefs.ErrFailedPrecondition)
	}
	c := r.Task(exec.Spec{Cluster: l.Cluster, Node: l.Node, Task: l.Task, Service: l.Service, CreatedIndex: l.CreatedIndex})
	if err := c.Shutdown(ctx); err != nil {
		return err
	}
	return c.Remove(ctx)
}
