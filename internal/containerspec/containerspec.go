// Package containerspec has the rules for single settings of a container: capabilities, sysctls, devices, generic resources and
// the types of health checks.
//
// Package servicespec applies them to a whole service, and agent/containerd to a container.
package containerspec

import (
	"slices"
	"strings"
)

// The types of a health check, the first element of its test. They are Docker's.
const (
	TestCommand = "CMD"
	TestShell   = "CMD-SHELL"
	TestNone    = "NONE"
)

// IsNetworkSysctl reports whether a kernel setting belongs to a network namespace. Only a
// container with a network namespace of its own may change it.
func IsNetworkSysctl(name string) bool { return strings.HasPrefix(name, "net.") }

// AllCapabilities is the name that stands for every capability.
const AllCapabilities = "CAP_ALL"

// Capability returns the kernel's name of a capability, such as "CAP_NET_RAW" for
// "net_raw", and whether Linux has it. [AllCapabilities] counts as known.
func Capability(name string) (full string, known bool) {
	full = "CAP_" + strings.TrimPrefix(strings.ToUpper(name), "CAP_")
	return full, full == AllCapabilities || slices.Contains(capabilities, full)
}

// CapabilityName returns the name that services store for a capability: "ALL", or that of the kernel.
func CapabilityName(name string) string {
	full, _ := Capability(name)
	if full == AllCapabilities {
		return "ALL"
	}
	return full
}

// IsDefaultCapability reports whether each container with a network of its own has a capability, as in Docker.
func IsDefaultCapability(name string) bool {
	full, _ := Capability(name)
	return slices.Contains(defaultCapabilities, full)
}

var defaultCapabilities = []string{
	"CAP_AUDIT_WRITE", "CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL", "CAP_MKNOD",
	"CAP_NET_BIND_SERVICE", "CAP_NET_RAW", "CAP_SETFCAP", "CAP_SETGID", "CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_CHROOT",
}

// capabilities lists the capabilities of Linux 6.
//
// Source: linux/capability.h.
var capabilities = []string{
	"CAP_AUDIT_CONTROL", "CAP_AUDIT_READ", "CAP_AUDIT_WRITE", "CAP_BLOCK_SUSPEND", "CAP_BPF",
	"CAP_CHECKPOINT_RESTORE", "CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_DAC_READ_SEARCH", "CAP_FOWNER",
	"CAP_FSETID", "CAP_IPC_LOCK", "CAP_IPC_OWNER", "CAP_KILL", "CAP_LEASE", "CAP_LINUX_IMMUTABLE",
	"CAP_MAC_ADMIN", "CAP_MAC_OVERRIDE", "CAP_MKNOD", "CAP_NET_ADMIN", "CAP_NET_BIND_SERVICE",
	"CAP_NET_BROADCAST", "CAP_NET_RAW", "CAP_PERFMON", "CAP_SETFCAP", "CAP_SETGID", "CAP_SETPCAP",
	"CAP_SETUID", "CAP_SYSLOG", "CAP_SYS_ADMIN", "CAP_SYS_BOOT", "CAP_SYS_CHROOT", "CAP_SYS_MODULE",
	"CAP_SYS_NICE", "CAP_SYS_PACCT", "CAP_SYS_PTRACE", "CAP_SYS_RAWIO", "CAP_SYS_RESOURCE",
	"CAP_SYS_TIME", "CAP_SYS_TTY_CONFIG", "CAP_WAKE_ALARM",
}
