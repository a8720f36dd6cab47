package control

import (
	"maps"

	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// restorePasswords completes a template that a client has read without the passwords, and changed. known
// are the templates that it may have read, the newest first. The caller must own next.
//
// A mount gets its password back only if the other options for the driver are unchanged. Otherwise a user
// who does not know the password could have it sent to another server.
func restorePasswords(next *modelv1.TaskTemplate, known ...*modelv1.TaskTemplate) {
	for _, m := range next.GetContainer().GetMounts() {
		if !volumespec.HasHiddenPassword(m.GetVolumeOptions()) {
			continue
		}
		for _, t := range known {
			if options, found := sameVolumeOptions(t, m); found {
				m.VolumeOptions["o"] = options
				break
			}
		}
	}
}

// sameVolumeOptions returns the mount options, with passwords, of the mount in t that users see with the
// same options as m. It prefers the one with the same target.
func sameVolumeOptions(t *modelv1.TaskTemplate, m *modelv1.Mount) (options string, found bool) {
	for _, old := range t.GetContainer().GetMounts() {
		if !maps.Equal(volumespec.VisibleOptions(volumespec.DriverOptions(old)), volumespec.DriverOptions(m)) {
			continue
		}
		if options, found = old.GetVolumeOptions()["o"], true; old.GetTarget() == m.GetTarget() {
			break
		}
	}
	return options, found
}
