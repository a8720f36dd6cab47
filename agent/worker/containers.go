package worker

import (
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Container describes the container of an assigned task to programs on this node. Its messages are shared and must not be
// changed.
type Container struct {
	// Spec has no credentials and no files.
	Spec      exec.Spec
	Status    *modelv1.TaskStatus
	CreatedAt time.Time
	// Attachments are its addresses. A container that has ended has none.
	Attachments []*modelv1.Attachment
}

// Containers returns the containers of the assigned tasks, running or ended, in any order. It omits those of tasks that
// ended so long ago that the managers send no template.
func (w *Worker) Containers() []Container {
	w.mu.Lock()
	defer w.mu.Unlock()
	var out []Container
	at := make(map[id.ID]int, len(w.tasks))
	for t, a := range w.tasks {
		if a.template != nil && taskstate.HasContainer(a.status) {
			at[t] = len(out)
			out = append(out, w.container(t, a))
		}
	}
	for _, t := range w.networks.state.GetTasks() {
		task, _ := id.FromBytes(t.GetTask()) // an invalid id is that of no container
		if i, own := at[task]; own {
			out[i].Attachments = t.GetAttachments()
		}
	}
	return out
}

// container describes the container of a task, without addresses. The caller holds w.mu.
func (w *Worker) container(t id.ID, a *assigned) Container {
	spec := w.spec(t, a)
	spec.RegistryAuth, spec.ReadFile, spec.Assigned = nil, nil, nil
	return Container{Spec: spec, Status: a.status, CreatedAt: a.createdAt}
}

// Networks returns the networks in which this node has a task. The caller must not change them.
func (w *Worker) Networks() []*dispatchv1.Network {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.networks.state.GetNetworks()
}

// setCreated records when an adopted container was created.
func (w *Worker) setCreated(c exec.Container) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if a := w.tasks[c.Task]; a != nil && !c.CreatedAt.IsZero() {
		a.createdAt = c.CreatedAt
	}
}
