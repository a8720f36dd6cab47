package featurelevel

import (
	"slices"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// valueNeeds returns the needs of the texts and numbers in t that are newer than their fields. A .proto file cannot declare
// their levels.
func valueNeeds(t *modelv1.TaskTemplate) (needs []Need) {
	if slices.ContainsFunc(t.GetContainer().GetMounts(), hasSharing) {
		needs = append(needs, Need{Level: Seventh, Title: "the volume option sharing"})
	}
	return needs
}

func hasSharing(m *modelv1.Mount) bool { return m.GetVolumeOptions()["sharing"] != "" }

// IsVolume reports whether m is the mount of a volume.
func IsVolume(m *modelv1.Mount) bool { return m.GetType() == modelv1.MountType_MOUNT_TYPE_VOLUME }
