package containerspec

import (
	"cmp"
	"path"
	"slices"
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// UsernsModes has the values of --userns by name.
var UsernsModes = map[string]modelv1.Userns{"host": modelv1.Userns_USERNS_HOST, "private": modelv1.Userns_USERNS_PRIVATE}

// UsernsName returns the name of a stored value.
func UsernsName(mode modelv1.Userns) string {
	if mode == modelv1.Userns_USERNS_PRIVATE {
		return "private"
	}
	return "host"
}

// HasUserNamespace reports whether the containers of t have their own user namespace.
func HasUserNamespace(t *modelv1.TaskTemplate) bool {
	return t.GetContainer().GetUserns() == modelv1.Userns_USERNS_PRIVATE
}

// StoredUserns returns the value that the managers store for a request. present applies if the request has no value.
func StoredUserns(requested, present modelv1.Userns) modelv1.Userns {
	if cmp.Or(requested, present) == modelv1.Userns_USERNS_PRIVATE {
		return modelv1.Userns_USERNS_PRIVATE
	}
	return modelv1.Userns_USERNS_UNSPECIFIED
}

// RequestedUserns returns the value for the request of an update. It equals the stored value unless the update changes it.
func RequestedUserns(wanted, stored modelv1.Userns) modelv1.Userns {
	if StoredUserns(wanted, stored) == stored {
		return stored
	}
	return wanted
}

var (
	// hostCapabilities have no effect in a user namespace: the kernel asks for them in that of the host.
	//
	// Source: user_namespaces(7), "Effect of capabilities within a user namespace".
	hostCapabilities = []string{
		"ALL", "CAP_BPF", "CAP_IPC_LOCK", "CAP_PERFMON", "CAP_SYS_MODULE", "CAP_SYS_NICE", "CAP_SYS_RAWIO", "CAP_SYS_RESOURCE", "CAP_SYS_TIME", "CAP_SYSLOG",
	}
	// networkFileSystems cannot map owners.
	networkFileSystems = []string{"cifs", "nfs", "nfs4", "smb3"}
	// daemonSockets are the usual mounts of the daemon's socket, which accepts only root of the host.
	daemonSockets = []string{"/run/skep", "/run/skep/ctl.sock", "/var/run/skep", "/var/run/skep/ctl.sock"}
)

// UsernsConflict returns the first setting of t that works only with the users of the host, such as "a device", or "". The
// networks of t must be resolved, and its capabilities must have their stored names.
func UsernsConflict(t *modelv1.TaskTemplate) string {
	c := t.GetContainer()
	switch {
	case len(t.GetNetworks()) == 0:
		return "the network of the host"
	case len(c.GetDevices()) > 0:
		return "a device"
	}
	if _, has := c.GetSysctls()["kernel.domainname"]; has {
		return "the sysctl kernel.domainname"
	}
	for _, name := range c.GetCapAdd() {
		if slices.Contains(hostCapabilities, name) {
			return "the capability " + strings.TrimPrefix(name, "CAP_")
		}
	}
	for _, m := range c.GetMounts() {
		switch kind := m.GetVolumeOptions()["type"]; {
		case strings.HasSuffix(m.GetPropagation(), "shared"):
			return "shared propagation"
		case !m.GetReadOnly() && slices.Contains(networkFileSystems, kind):
			return "a writable volume of the type " + kind
		case m.GetType() == modelv1.MountType_MOUNT_TYPE_BIND && slices.Contains(daemonSockets, path.Clean(m.GetSource())):
			return "the socket of the daemon"
		}
	}
	return ""
}
