// Package servicespec checks the spec and the task template of a service, and fills in their defaults. Complete does both, and
// returns copies or one error with all faults.
//
// It checks only what needs no state. Package manager/control checks the feature level and the references to other objects.
//
// Invariants: it is pure, so clients get the same result as the managers. A completed service does not change if it is
// completed again.
package servicespec

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/sys/signal"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/constraint"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/secretenv"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// These are the minimum limits with which a container can start.
const (
	minMemory = 4 << 20
	minCPU    = 1_000_000 // 0.001 CPUs
)

// template validates t and fills in defaults. The caller must own t.
func (f *findings) template(t *modelv1.TaskTemplate) {
	if t.GetContainer() == nil {
		t.Container = &modelv1.ContainerSpec{}
	}
	f.container(t.GetContainer())
	f.resources(t.GetReservations(), t.GetLimits())
	f.launcherRoom(t)
	f.ports(t.GetHostPorts())
	f.logDriver(t.GetLogDriver())
	identityspec.Complete(&f.List, t)
	for _, c := range t.GetPlacement().GetConstraints() {
		_, err := constraint.Parse(c)
		f.Check(err == nil, "%v", err)
	}
	for _, p := range t.GetPlacement().GetSpread() {
		_, err := constraint.ParseSpread(p)
		f.Check(err == nil, "%v", err)
	}
	f.platforms(t.GetPlacement())
	size := proto.Size(t)
	f.Check(size <= maxTemplateBytes, "the template takes %d bytes: at most %d", size, maxTemplateBytes)
}

// platforms validates the platforms of a placement, which may be nil, and gives them their stored form.
func (f *findings) platforms(p *modelv1.Placement) {
	all := p.GetPlatforms()
	if len(all) == 0 {
		return
	}
	f.Check(len(all) <= clusterspec.MaxPlatforms, "%d platforms: at most %d", len(all), clusterspec.MaxPlatforms)
	if i := slices.IndexFunc(all, func(text string) bool { return !clusterspec.IsPlatform(text) }); i >= 0 {
		f.Check(false, "platform %q: want OS/ARCHITECTURE, such as linux/arm64", faults.Truncate(all[i]))
	}
	p.Platforms = clusterspec.Platforms(all)
}

func (f *findings) container(c *modelv1.ContainerSpec) {
	c.Image = f.image(c.GetImage())
	c.StopGracePeriod = cmp.Or(c.GetStopGracePeriod(), int64(DefaultStopGrace))
	f.duration("stop grace period", c.GetStopGracePeriod())
	if sig := c.GetStopSignal(); sig != "" {
		_, err := signal.ParseSignal(sig)
		f.AddError("stop signal", err)
	}
	f.Check(c.GetDir() == "" || path.IsAbs(c.GetDir()) || HasPlaceholders(c.GetDir()), "working directory %q: want an absolute path", c.GetDir())
	f.Check(c.GetHostname() == "" || HasPlaceholders(c.GetHostname()) || IsHostName(c.GetHostname()), "hostname %q: want letters, digits, -, _ and dots", faults.Truncate(c.GetHostname()))
	for _, kv := range c.GetEnv() {
		key, value, _ := strings.Cut(kv, "=")
		f.Check(key != "" && !strings.ContainsRune(kv, 0), "environment %q: want KEY=value", faults.Truncate(key))
		f.Check(value != clusterspec.HiddenValue, "environment %q: %s is what a viewer sees; want the real value", faults.Truncate(key), clusterspec.HiddenValue)
	}
	f.Check(c.GetOomScoreAdj() >= -1000 && c.GetOomScoreAdj() <= 1000, "oom score %d: want -1000 to 1000", c.GetOomScoreAdj())
	f.Labels("container label", c.GetLabels())
	f.Labels("sysctl", c.GetSysctls())
	c.CapAdd, c.CapDrop = f.capabilities("add", c.GetCapAdd()), f.capabilities("drop", c.GetCapDrop())
	_, known := modelv1.Userns_name[int32(c.GetUserns())]
	f.Check(known, "userns %d: want host or private", c.GetUserns())
	f.ulimits(c.GetUlimits())
	f.mounts(c.GetMounts())
	f.dns(c.GetDns())
	f.health(c.GetHealth())
}

// hostPattern allows "_", because the names of many services contain it. The length is
// checked after the placeholders are filled in.
var hostPattern = lazy.Regexp(`^[a-zA-Z0-9_]([a-zA-Z0-9_.-]*[a-zA-Z0-9_])?$`)

// IsHostName reports whether text has the form of a host name or an alias. It does not check the length.
func IsHostName(text string) bool { return hostPattern().MatchString(text) }

// HasPlaceholders reports whether text contains placeholders that the agent fills in for each
// task.
func HasPlaceholders(text string) bool { return strings.Contains(text, "{{") }

// image returns the complete image reference, with registry and tag.
func (f *findings) image(typed string) string {
	if typed == "" {
		f.Check(false, "image: missing")
		return ""
	}
	named, err := reference.ParseNormalizedNamed(typed)
	if err != nil {
		f.Check(false, "image %q: %v", faults.Truncate(typed), err)
		return typed
	}
	return reference.TagNameOnly(named).String()
}

// launcherThreads is how many threads the launcher of secret variables can need. With a lower limit of processes, it crashes.
const launcherThreads = 6

func (f *findings) launcherRoom(t *modelv1.TaskTemplate) {
	pids := t.GetLimits().GetPids()
	f.Check(pids <= 0 || pids >= launcherThreads || !secretenv.Any(t.GetContainer().GetEnv()), "limit of pids %d: at least %d with a secret in a variable", pids, launcherThreads)
}

func (f *findings) resources(reserved *modelv1.Resources, limits *modelv1.Limits) {
	for _, r := range []struct {
		what              string
		cpu, memory, pids int64
	}{
		{"reserved", reserved.GetNanoCpus(), reserved.GetMemoryBytes(), 0},
		{"limit of", limits.GetNanoCpus(), limits.GetMemoryBytes(), limits.GetPids()},
	} {
		f.Check(r.cpu == 0 || r.cpu >= minCPU, "%s cpu %.4g: at least 0.001", r.what, float64(r.cpu)/1e9)
		f.Check(r.memory == 0 || r.memory >= minMemory, "%s memory %d bytes: at least 4 MiB", r.what, r.memory)
		f.Check(r.pids >= 0, "%s pids %d: want 0 or more", r.what, r.pids)
	}
	f.Check(limits.GetSwapBytes() >= -1, "limit of swap space %d bytes: want 0 or more, or -1 for no limit", limits.GetSwapBytes())
	f.Check(limits.GetSwapBytes() == 0 || limits.GetMemoryBytes() > 0, "limit of swap space: it needs a limit of memory")
	f.Check(limits.GetSwapBytes() <= math.MaxInt64-max(0, limits.GetMemoryBytes()), "limit of swap space %d bytes: too large", limits.GetSwapBytes())
	f.Check(limits.GetSwappiness() <= 100, "swappiness %d: want 0 to 100", limits.GetSwappiness())
	for _, kind := range slices.Sorted(maps.Keys(reserved.GetGeneric())) {
		f.Check(containerspec.ValidResourceKind(kind) && reserved.GetGeneric()[kind] > 0, "generic resource %q=%d: want a name and a number above 0", faults.Truncate(kind), reserved.GetGeneric()[kind])
	}
	f.Check(limits.GetNanoCpus() == 0 || reserved.GetNanoCpus() <= limits.GetNanoCpus(), "reserved cpu is more than its limit")
	f.Check(limits.GetMemoryBytes() == 0 || reserved.GetMemoryBytes() <= limits.GetMemoryBytes(), "reserved memory is more than its limit")
}

// capabilities returns the kernel's names of the capabilities; "ALL" stays as it is.
func (f *findings) capabilities(what string, names []string) []string {
	out := slices.Clone(names)
	for i, name := range out {
		_, known := containerspec.Capability(name)
		f.Check(known, "capability to %s %q: want a name like NET_ADMIN, or ALL", what, name)
		out[i] = containerspec.CapabilityName(name)
	}
	return out
}

// ulimitNames are the resource limits of the Linux kernel.
var ulimitNames = []string{
	"as", "core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue",
	"nice", "nofile", "nproc", "rss", "rtprio", "rttime", "sigpending", "stack",
}

func (f *findings) ulimits(limits []*modelv1.Ulimit) {
	for _, l := range limits {
		f.Check(slices.Contains(ulimitNames, l.GetName()), "ulimit %q: want one of %s", l.GetName(), strings.Join(ulimitNames, ", "))
		f.Check(l.GetSoft() >= -1 && l.GetHard() >= -1 && (l.GetHard() == -1 || l.GetSoft() != -1 && l.GetSoft() <= l.GetHard()),
			"ulimit %s %d:%d: want a soft limit up to the hard limit; -1 means unlimited", l.GetName(), l.GetSoft(), l.GetHard())
	}
}

func (f *findings) mounts(mounts []*modelv1.Mount) {
	targets := make(map[string]bool)
	for _, m := range mounts {
		target := m.GetTarget()
		f.Check(path.IsAbs(target) && path.Clean(target) != "/", "mount target %q: want an absolute path that is not /", target)
		f.Check(!targets[path.Clean(target)], "mount target %s: it is mounted twice", target)
		targets[path.Clean(target)] = true
		f.AddError("mount at "+target, validateMount(m))
	}
}

// maxTmpfsMode contains all permission bits.
const maxTmpfsMode = 0o7777

func validateMount(m *modelv1.Mount) error {
	switch m.GetType() {
	case modelv1.MountType_MOUNT_TYPE_BIND:
		if !path.IsAbs(m.GetSource()) && !HasPlaceholders(m.GetSource()) {
			if strings.Contains(m.GetSource(), `\`) {
				return fmt.Errorf("bind source %q is a path of Windows: want an absolute path on the nodes", m.GetSource())
			}
			return fmt.Errorf("bind source %q: want an absolute path", m.GetSource())
		}
		if err := validateRecursion(m); err != nil {
			return err
		}
	case modelv1.MountType_MOUNT_TYPE_TMPFS:
		if m.GetSource() != "" {
			return fmt.Errorf("a tmpfs has no source, got %q", m.GetSource())
		}
		if m.GetTmpfsSize() < 0 || m.GetTmpfsMode() > maxTmpfsMode {
			return fmt.Errorf("tmpfs size %d, mode %o: want 0 or more, and at most %o", m.GetTmpfsSize(), m.GetTmpfsMode(), maxTmpfsMode)
		}
		return nil
	case modelv1.MountType_MOUNT_TYPE_VOLUME, modelv1.MountType_MOUNT_TYPE_CLUSTER: // validateRunnable checks its name and options
	default:
		return fmt.Errorf("type %d: want bind, cluster, tmpfs or volume", m.GetType())
	}
	if m.GetTmpfsSize() != 0 || m.GetTmpfsMode() != 0 {
		return fmt.Errorf("tmpfs size and mode need type tmpfs")
	}
	return nil
}

// validateRecursion checks what Docker's command line checks.
func validateRecursion(m *modelv1.Mount) error {
	switch r := m.GetBindRecursion(); r {
	case modelv1.BindRecursion_BIND_RECURSION_UNSPECIFIED, modelv1.BindRecursion_BIND_RECURSION_DISABLED:
		return nil
	case modelv1.BindRecursion_BIND_RECURSION_WRITABLE, modelv1.BindRecursion_BIND_RECURSION_READONLY:
		if !m.GetReadOnly() {
			return fmt.Errorf("bind-recursive=writable and bind-recursive=readonly need a read-only mount")
		}
		if p := m.GetPropagation(); r == modelv1.BindRecursion_BIND_RECURSION_READONLY && p != "" && p != "rprivate" {
			return fmt.Errorf("bind-recursive=readonly needs bind-propagation=rprivate")
		}
		return nil
	default:
		return fmt.Errorf("bind recursion %d: this manager does not support it", r)
	}
}
