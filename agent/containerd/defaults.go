package containerd

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/contrib/apparmor"
	hostapparmor "github.com/containerd/containerd/v2/pkg/apparmor"
	"github.com/containerd/containerd/v2/pkg/oci"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A defaultSet holds the settings of a container that its service does not set.
type defaultSet struct {
	// emptyRun mounts an empty tmpfs over the image's /run.
	emptyRun bool
	// cgroupNamespace gives the container its own cgroup namespace on a host with cgroup
	// v2. Without it, /sys/fs/cgroup in the container shows the cgroups of the whole
	// host. With cgroup v1 a container sees its own limits in either case.
	cgroupNamespace bool
	// appArmor applies the profile appArmorProfile on a host with AppArmor.
	appArmor bool
	// imageHealth runs the health check of the image.
	imageHealth bool
	// imageVolumes gives the container a volume at each path that the image declares as one.
	imageVolumes bool
	// newPrivileges lets programs gain privileges from setuid, setgid and file capabilities, unless the
	// service forbids it.
	newPrivileges bool
	// ownGroups gives "USER:" the groups of the user. Without it, the group is 0.
	ownGroups bool
	// checkHelper runs the command of a health check through a process that stays in the container, see wantsCheckHelper.
	checkHelper bool
	// capabilities are the capabilities of a container without cap_add and cap_drop on the
	// host's network.
	capabilities []string
	// sysctls are kernel settings of the container's namespaces.
	sysctls map[string]string
}

// defaultSets holds the defaults by the number in TaskTemplate.defaults. A set never
// changes: a service keeps the number that it was created with, and an upgrade of the
// host must not change its containers. To change a default, append a set here, its
// description to defaultsChanges in manager/control, its number to internal/clusterspec, and
// the feature level that it needs to internal/featurelevel.
var defaultSets = []defaultSet{
	// The defaults of commit 5b875d3: Docker's capabilities without MKNOD, which
	// creates device files, and AUDIT_WRITE, which writes to the host's audit log.
	0: {
		emptyRun: true,
		capabilities: []string{
			"CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL",
			"CAP_NET_BIND_SERVICE", "CAP_NET_RAW", "CAP_SETFCAP", "CAP_SETGID",
			"CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_CHROOT",
		},
	},
	// Images such as mariadb need their own directories below /run. NET_RAW is not among
	// the capabilities, because on the host's network it allows containers to read and
	// forge all traffic of the host.
	1: {
		cgroupNamespace: true,
		appArmor:        true,
		imageHealth:     true,
		imageVolumes:    true,
		capabilities: []string{
			"CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL",
			"CAP_NET_BIND_SERVICE", "CAP_SETFCAP", "CAP_SETGID",
			"CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_CHROOT",
		},
	},
	// Images with sudo, su or a mail server need new privileges. The capabilities still limit them.
	2: {
		cgroupNamespace: true,
		appArmor:        true,
		imageHealth:     true,
		imageVolumes:    true,
		newPrivileges:   true,
		ownGroups:       true,
		capabilities: []string{
			"CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL",
			"CAP_NET_BIND_SERVICE", "CAP_SETFCAP", "CAP_SETGID",
			"CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_CHROOT",
		},
	},
	// "runc exec" costs many times as much CPU time as the command of a usual health check.
	3: {
		cgroupNamespace: true,
		appArmor:        true,
		imageHealth:     true,
		imageVolumes:    true,
		newPrivileges:   true,
		ownGroups:       true,
		checkHelper:     true,
		capabilities: []string{
			"CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL",
			"CAP_NET_BIND_SERVICE", "CAP_SETFCAP", "CAP_SETGID",
			"CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_CHROOT",
		},
	},
}

// defaultsNumbered returns the defaults with a number. It returns an error for an unknown
// number, because the container would run with other defaults than the service was
// created with.
func defaultsNumbered(n uint32) (defaultSet, error) {
	if int(n) >= len(defaultSets) {
		return defaultSet{}, fmt.Errorf("container defaults %d are not supported by this version, which supports up to %d", n, len(defaultSets)-1)
	}
	return defaultSets[n], nil
}

// dockerCapabilities are the capabilities of a container in Docker. Like the sets, they never
// change.
var dockerCapabilities = []string{
	"CAP_AUDIT_WRITE", "CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL",
	"CAP_MKNOD", "CAP_NET_BIND_SERVICE", "CAP_NET_RAW", "CAP_SETFCAP", "CAP_SETGID",
	"CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_CHROOT",
}

// The sysctl pingGroups has the first and the last group that may send pings.
const pingGroups, allGroups = "net.ipv4.ping_group_range", "0 2147483647"

// inOwnNetwork returns the defaults of a container with a network namespace of its own. There
// NET_RAW gives no access to the traffic of others, so the container gets the capabilities and
// settings that it has in Docker: each user may also send pings and use ports below 1024.
func (d defaultSet) inOwnNetwork(host hostSupport) defaultSet {
	d.capabilities = dockerCapabilities
	d.sysctls = map[string]string{"net.ipv4.ip_unprivileged_port_start": "0"}
	if host.allGroups {
		d.sysctls[pingGroups] = allGroups
	}
	return d
}

// privileges returns the option that allows or forbids new privileges. Health checks and other additional
// processes get the same setting.
func (d defaultSet) privileges(c *modelv1.ContainerSpec) oci.SpecOpts {
	if d.newPrivileges && !c.GetNoNewPrivileges() {
		return oci.WithNewPrivileges
	}
	return oci.WithNoNewPrivileges
}

// user returns the user of a container's process, with its group if the service or the image names one.
func (d defaultSet) user(img imagespec.ImageConfig, c *modelv1.ContainerSpec) string {
	user := orDefault(c.GetUser(), img.User)
	if d.ownGroups {
		return withoutEmptyGroup(user)
	}
	return user
}

// specOpts applies the defaults except privileges, user, capabilities and sysctls, as far as the host
// supports them.
func (d defaultSet) specOpts(host hostSupport) []oci.SpecOpts {
	var opts []oci.SpecOpts
	if !d.emptyRun {
		opts = append(opts, oci.WithoutRunMount)
	}
	if d.cgroupNamespace && host.cgroupV2 {
		opts = append(opts, oci.WithLinuxNamespace(specs.LinuxNamespace{Type: specs.CgroupNamespace}))
	}
	if d.appArmor && host.appArmor {
		opts = append(opts, apparmor.WithProfile(appArmorProfile))
	}
	return opts
}

// hostSupport holds the optional features of a host's kernel.
type hostSupport struct {
	cgroupV2, appArmor bool
	// allGroups is true if every group id exists. In a user namespace, as on a host that is
	// itself a container, some may not.
	allGroups bool
}

// thisHost returns the optional features of this host's kernel.
func thisHost() hostSupport {
	groups, _ := os.ReadFile("/proc/self/gid_map") // "first, first on the parent, count" of each range
	return hostSupport{
		cgroupV2: unified(cgroupRoot), appArmor: hostapparmor.HostSupports(),
		allGroups: slices.Equal(strings.Fields(string(groups)), []string{"0", "0", "4294967295"}),
	}
}
