package volumespec

import (
	"slices"
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// HostPath returns the file, directory or device of the node that a mount gives to a container, or "". The options of a volume can
// name one too.
func HostPath(m *modelv1.Mount) string {
	if m.GetType() == modelv1.MountType_MOUNT_TYPE_BIND {
		return m.GetSource()
	}
	options := m.GetVolumeOptions()
	switch kind := options["type"]; {
	case slices.ContainsFunc(strings.Split(options["o"], ","), func(o string) bool {
		return strings.HasSuffix(strings.TrimSpace(o), "bind") && !strings.Contains(o, "=")
	}):
	case kind == "nfs", kind == "nfs4", kind == "cifs", kind == "smb3", kind == "tmpfs":
		return ""
	}
	return options["device"]
}
