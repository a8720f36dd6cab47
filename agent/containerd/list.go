package containerd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"

	tasksapi "github.com/containerd/containerd/api/services/tasks/v1"
	taskapi "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
)

// List returns every container of this cluster and node, and the remains of interrupted
// creations. It needs two calls to containerd for any number of containers, and one for
// each interrupted creation.
func (r *Runtime) List(ctx context.Context) ([]exec.Container, error) {
	ctx = r.withNamespace(ctx)
	kept, err := r.taskDirs() // before the containers are listed, so that a new directory has its container
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	out, err := r.listContainers(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range out {
		delete(kept, c.ID)
	}
	for name, task := range kept {
		switch _, err := r.client.ContainerService().Get(ctx, name); {
		case errdefs.IsNotFound(err):
			out = append(out, exec.Container{ID: name, Task: task})
		case err != nil:
			return nil, r.wrapError("list containers: "+name, err)
		}
	}
	return out, nil
}

// taskDirs returns the tasks that have a directory, by the directory's name.
func (r *Runtime) taskDirs() (map[string]id.ID, error) {
	entries, err := os.ReadDir(r.taskDir(""))
	if err != nil {
		return nil, err
	}
	dirs := make(map[string]id.ID, len(entries))
	for _, e := range entries {
		if task, err := id.Parse(e.Name()); err == nil {
			dirs[e.Name()] = task
		}
	}
	return dirs, nil
}

// listContainers returns the containers of this cluster and node.
func (r *Runtime) listContainers(ctx context.Context) ([]exec.Container, error) {
	running, err := r.client.TaskService().List(ctx, &tasksapi.ListTasksRequest{})
	if err != nil {
		return nil, r.wrapError("list containers", errgrpc.ToNative(err))
	}
	processes := map[string]*taskapi.Process{}
	for _, p := range running.GetTasks() {
		processes[p.GetID()] = p
	}
	filter := fmt.Sprintf("labels.%q==%s,labels.%q==%s",
		exec.LabelCluster, r.cfg.Cluster, exec.LabelNode, r.cfg.Node)
	found, err := r.client.Containers(ctx, filter)
	if err != nil {
		return nil, r.wrapError("list containers", err)
	}
	var out []exec.Container
	for _, c := range found {
		record, err := c.Info(ctx, client.WithoutRefreshedMetadata)
		if err != nil {
			return nil, r.wrapError("list containers", err)
		}
		listed := containerOf(c.ID(), record.Labels)
		if listed.Task.IsZero() { // another program copied the labels
			continue
		}
		listed.CreatedAt = record.CreatedAt
		listed.AwaitsHealth = record.Extensions[healthExtension] != nil && !healthOf(record.Labels).Healthy
		if p := processes[c.ID()]; p.GetStatus() != taskapi.Status_UNKNOWN {
			r.addStatus(&listed, p)
		} else if listed.Started && listed.Exit == nil {
			// The container may have started or ended between the two calls, or its shim is silent.
			if err := r.recheckExit(ctx, c, &listed); err != nil {
				return nil, r.wrapError("list containers: "+c.ID(), err)
			}
		}
		out = append(out, listed)
	}
	return out, nil
}

// containerOf returns a container from its name and labels. The name is the id of its task,
// by which a controller finds the container. If it is not an id, the task id is zero.
func containerOf(name string, labels map[string]string) exec.Container {
	c := exec.Container{ID: name, Started: labels[labelStarted] != "", Exit: exitOf(labels)}
	c.Task, _ = id.Parse(name)
	c.Service, _ = id.Parse(labels[exec.LabelService])
	c.CreatedIndex, _ = strconv.ParseUint(labels[exec.LabelIndex], 10, 64)
	return c
}

// addStatus adds the state of the container's process. A stored exit takes precedence.
func (r *Runtime) addStatus(c *exec.Container, p *taskapi.Process) {
	if c.Exit != nil {
		return
	}
	switch {
	case p.GetStatus() == taskapi.Status_CREATED && !r.startedUnnoticed(c.ID):
		c.Started = false
	case p.GetStatus() == taskapi.Status_STOPPED:
		c.Exit = shimExit(p.GetExitStatus(), p.GetExitedAt().AsTime())
	default:
		c.Running = true
	}
}

// recheckExit queries a container's process first and reads its labels afterwards, so that
// it cannot miss an exit.
func (r *Runtime) recheckExit(ctx context.Context, c client.Container, listed *exec.Container) error {
	resp, err := r.client.TaskService().Get(ctx, &tasksapi.GetRequest{ContainerID: c.ID()})
	if err == nil {
		r.addStatus(listed, resp.GetProcess())
		return nil
	}
	if errors.Is(err, errSilentShim) {
		listed.Silent, listed.Running = true, true
		return nil
	}
	if err := ignoreNotFound(errgrpc.ToNative(err)); err != nil {
		return err
	}
	labels, err := c.Labels(ctx)
	if err != nil {
		return ignoreNotFound(err)
	}
	listed.Exit = exitOf(labels)
	return nil
}
