package volumespec

import (
	"slices"
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// networkFileSystems have the same data on each node, and memoryFileSystems lose their data with the last task.
var (
	networkFileSystems = []string{"nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs", "lustre"}
	memoryFileSystems  = []string{"tmpfs", "ramfs"}
)

// IsLocalType reports whether a volume with this value of the option type keeps its data on a disk of its node.
func IsLocalType(kind string) bool {
	kind = strings.ToLower(kind)
	return !slices.Contains(networkFileSystems, kind) && !slices.Contains(memoryFileSystems, kind)
}

// IsOnNetwork reports whether the volume of m has the same data on each node.
func IsOnNetwork(m *modelv1.Mount) bool {
	return slices.Contains(networkFileSystems, strings.ToLower(m.GetVolumeOptions()["type"]))
}

// IsLocal reports whether m mounts a named volume from a disk of the task's node.
func IsLocal(m *modelv1.Mount) bool {
	return m.GetType() == modelv1.MountType_MOUNT_TYPE_VOLUME && m.GetSource() != "" && IsLocalType(m.GetVolumeOptions()["type"])
}

// IsCache reports whether m has the option pin=false, so that a task may start without the content of the volume.
func IsCache(m *modelv1.Mount) bool {
	pinned, valid := parsePin(m.GetVolumeOptions()[PinOption])
	return valid && !pinned
}

// Writes reports whether a task can change the volume of m.
func Writes(m *modelv1.Mount) bool { return !m.GetReadOnly() && !IsSnapshot(m) }

// HoldsData reports whether a task writes data to the volume of m that only its node has, and that the next task needs.
func HoldsData(m *modelv1.Mount) bool { return IsLocal(m) && Writes(m) && !IsCache(m) }

// MayPinByDefault reports whether the managers decide about the pin of the volume of m, because the mount has no option
// that does.
func MayPinByDefault(m *modelv1.Mount) bool {
	_, hasOption := m.GetVolumeOptions()[PinOption]
	return IsLocal(m) && !hasOption && !IsSnapshot(m) && len(DriverOptions(m)) == 0
}

// Pins reports whether the mount m of a service pins its volume, by its option or by default.
func Pins(service *modelv1.Service, m *modelv1.Mount) bool {
	return IsPinned(m) || service.GetDefaultPins()[m.GetSource()] && MayPinByDefault(m)
}

// AllowsWriters reports whether m has the option sharing=all, so that several tasks of one program may write the volume.
func AllowsWriters(m *modelv1.Mount) bool { return m.GetVolumeOptions()[SharingOption] == sharingAll }
