package worker

import (
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// ClusterVolumes mounts the cluster volumes of tasks, see package csi. Its methods neither block nor call the worker.
type ClusterVolumes interface {
	// Task replaces that method of the runtime.
	Task(exec.Spec) exec.Controller
	// SetTasks receives the tasks that run a plugin or mount a cluster volume, before their runners get a new desired state.
	SetTasks(map[id.ID]exec.CSITask)
	// SetAttachments receives all attachments of the node, before Position returns their history. The journal has no part of them.
	SetAttachments([]*dispatchv1.AssignedAttachment)
	// Waiting returns why the controller of a task waits for a volume, or "".
	Waiting(task id.ID) string
	// StopWithHost unmounts the volumes after their containers have ended.
	StopWithHost()
}

// noClusterVolumes leaves all tasks to the runtime, which rejects those that need a cluster volume.
type noClusterVolumes struct{ exec.Runtime }

func (noClusterVolumes) SetTasks(map[id.ID]exec.CSITask)                 {}
func (noClusterVolumes) SetAttachments([]*dispatchv1.AssignedAttachment) {}
func (noClusterVolumes) Waiting(id.ID) string                            { return "" }
func (noClusterVolumes) StopWithHost()                                   {}

// csiTasks returns the argument of SetTasks. The task of a team is never a plugin. The caller holds w.mu.
func (w *Worker) csiTasks() map[id.ID]exec.CSITask {
	tasks := map[id.ID]exec.CSITask{}
	for x, a := range w.tasks {
		t := exec.CSITask{
			Volumes: clusterVolumesOf(a.assignment), CreatedIndex: a.assignment.GetCreatedIndex(),
			Desired: a.assignment.GetDesired(), Ended: taskstate.Terminal(a.status.GetState()) || a.unknown(),
		}
		if c := a.template.GetTemplate().GetContainer(); a.assignment.GetTeam() == nil {
			t.Node, t.Controller = c.GetCsiNode(), c.GetCsiController()
		}
		if t.Node != "" || t.Controller != "" || len(t.Volumes) > 0 {
			tasks[x] = t
		}
	}
	return tasks
}

// clusterVolumesOf returns the ids of the cluster volumes of a task, by name.
func clusterVolumesOf(a *dispatchv1.Assignment) map[string]id.ID {
	if len(a.GetClusterVolumes()) == 0 {
		return nil
	}
	volumes := make(map[string]id.ID, len(a.GetClusterVolumes()))
	for name, b := range a.GetClusterVolumes() {
		if x, err := id.FromBytes(b); err == nil { // without its id, the runtime rejects the task
			volumes[name] = x
		}
	}
	return volumes
}
