package exec

import (
	"maps"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
)

// CSIDirs are the directories in which CSI drivers mount cluster volumes.
type CSIDirs interface {
	// DriverDir returns the directory that the node plugin of a driver shares with the host. It exists during Start.
	DriverDir(driver string) string
	// VolumeDir returns where a cluster volume is mounted during Prepare and Start of its tasks. It is empty for an unknown one.
	VolumeDir(volume id.ID) string
}

// A CSITask is an assigned task that runs a plugin of a CSI driver, or mounts a cluster volume.
type CSITask struct {
	// Node and Controller are the drivers whose plugins the task runs. Either can be empty.
	Node, Controller string
	// Volumes has the ids of the cluster volumes, by name.
	Volumes      map[string]id.ID
	CreatedIndex uint64
	Desired      taskstate.State
	Ended        bool
}

// Equal reports whether two descriptions of one task are the same.
func (t CSITask) Equal(other CSITask) bool {
	samePlugins := t.Node == other.Node && t.Controller == other.Controller
	sameState := t.Desired == other.Desired && t.Ended == other.Ended
	return samePlugins && sameState && maps.Equal(t.Volumes, other.Volumes)
}
