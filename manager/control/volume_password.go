package control

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withoutPasswords returns a template as users may see it: without the passwords of its volumes, and without
// the fields that only managers set.
func withoutPasswords(t *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	if !slices.ContainsFunc(t.GetContainer().GetMounts(), func(m *modelv1.Mount) bool {
		return m.GetCheckOptions() || m.GetWaitForPin() || exec.HidePasswords(m.GetVolumeOptions()["o"]) != m.GetVolumeOptions()["o"]
	}) {
		return t
	}
	t = proto.CloneOf(t)
	for _, m := range t.GetContainer().GetMounts() {
		m.VolumeOptions, m.CheckOptions, m.WaitForPin = exec.VisibleVolumeOptions(m.GetVolumeOptions()), false, false
	}
	return t
}

// restorePasswords completes a template that a client has read without the passwords, and changed. known
// are the templates that it may have read, the newest first. The caller must own next.
//
// A mount gets its password back only if the other options for the driver are unchanged. Otherwise a user
// who does not know the password could have it sent to another server.
func restorePasswords(next *modelv1.TaskTemplate, known ...*modelv1.TaskTemplate) {
	for _, m := range next.GetContainer().GetMounts() {
		if !exec.HasHiddenPassword(m.GetVolumeOptions()) {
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
		if !maps.Equal(exec.VisibleVolumeOptions(exec.DriverOptions(old)), exec.DriverOptions(m)) {
			continue
		}
		if options, found = old.GetVolumeOptions()["o"], true; old.GetTarget() == m.GetTarget() {
			break
		}
	}
	return options, found
}
