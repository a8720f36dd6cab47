package stats

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
)

// countedState returns the observed state of t, but PENDING while t waits on its node for a cluster volume.
func countedState(snap *store.Snapshot, t *store.Task) taskstate.State {
	starts := t.Desired == taskstate.Running && t.Observed < taskstate.Running
	if starts && slices.ContainsFunc(t.ClusterVolumes, func(volume id.ID) bool { return !canMount(snap, t.Node, volume) }) {
		return taskstate.Pending
	}
	return t.Observed
}

func canMount(snap *store.Snapshot, node, volume id.ID) bool {
	v, d := snap.ClusterVolume(volume), snap.Node(node).GetDescription()
	if v.GetUnverified() || volumespec.AttachmentTo(v, node[:]).GetState() != volumespec.Attached {
		return false
	}
	plugin := volumespec.NodePlugin(d, v.GetSpec().GetDriver())
	return plugin != nil && plugin.GetFault() == "" && volumespec.NodeReport(d, volume[:]).GetFault() == ""
}
