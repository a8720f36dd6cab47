package exec

import (
	"slices"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// HasNamedVolumes reports whether t mounts a volume that outlives its task, so that other tasks can use it too.
func HasNamedVolumes(t *modelv1.TaskTemplate) bool {
	return slices.ContainsFunc(t.GetContainer().GetMounts(), IsNamedVolume)
}

// IsNamedVolume reports whether m is a volume with a name, or one whose options name a file system.
func IsNamedVolume(m *modelv1.Mount) bool {
	return m.GetType() == modelv1.MountType_MOUNT_TYPE_VOLUME && (m.GetSource() != "" || m.GetVolumeOptions()["device"] != "")
}
