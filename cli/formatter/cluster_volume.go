package formatter

import (
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// VolumeNodes returns the nodes to which a cluster volume is attached: "dev01", "dev02 (lost)".
func VolumeNodes(v *controlv1.ClusterVolumeView) (nodes []string) {
	for _, h := range v.GetHolders() {
		name := h.GetNodeName()
		if h.GetLost() {
			name += " (lost)"
		}
		nodes = append(nodes, name)
	}
	return nodes
}

// VolumeTasks returns the tasks that keep a cluster volume attached.
func VolumeTasks(v *controlv1.ClusterVolumeView) (tasks []string) {
	for _, h := range v.GetHolders() {
		tasks = append(tasks, h.GetTasks()...)
	}
	return tasks
}

// VolumeCapacity returns the capacity of a cluster volume, or "" if its driver has reported none.
func VolumeCapacity(v *controlv1.ClusterVolumeView) string {
	if n := v.GetVolume().GetInfo().GetCapacityBytes(); n > 0 {
		return Bytes(n)
	}
	return ""
}
