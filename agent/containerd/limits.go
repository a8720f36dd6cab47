package containerd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/containers"
	hostcaps "github.com/containerd/containerd/v2/pkg/cap"
	"github.com/containerd/containerd/v2/pkg/oci"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/containerspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// cpuPeriod is the period in microseconds for which the kernel enforces CPU limits.
const cpuPeriod = 100_000

// capabilities returns the defaults without the capabilities in drop, and with those in
// add, which take precedence. "ALL" in drop removes all defaults. "ALL" in add replaces them by the
// capabilities of this program.
func capabilities(defaults, add, drop []string) ([]string, error) {
	dropped, err := capNames(drop)
	if err != nil {
		return nil, fmt.Errorf("cap drop: %w", err)
	}
	added, err := capNames(add)
	if err != nil {
		return nil, fmt.Errorf("cap add: %w", err)
	}
	switch {
	case slices.Contains(added, containerspec.AllCapabilities):
		if defaults, err = hostcaps.Current(); err != nil {
			return nil, fmt.Errorf("cap add: %w", err)
		}
		added = slices.DeleteFunc(added, func(c string) bool { return c == containerspec.AllCapabilities })
	case slices.Contains(dropped, containerspec.AllCapabilities):
		defaults = nil
	}
	caps := slices.DeleteFunc(slices.Clone(defaults), func(c string) bool { return slices.Contains(dropped, c) })
	caps = append(caps, added...)
	slices.Sort(caps)
	return slices.Compact(caps), nil
}

// capNames returns the kernel's names of capabilities: "CAP_NET_RAW" for "net_raw".
func capNames(names []string) ([]string, error) {
	var out []string
	for _, name := range names {
		full, known := containerspec.Capability(name)
		if !known {
			return nil, fmt.Errorf("%q is not a capability", name)
		}
		out = append(out, full)
	}
	return out, nil
}

// withResources sets the limits that the cgroup enforces. root is the mount point of the
// kernel's cgroups.
func withResources(l *modelv1.Limits, root string) oci.SpecOpts {
	return func(_ context.Context, _ oci.Client, _ *containers.Container, s *specs.Spec) error {
		res := s.Linux.Resources
		if n := l.GetNanoCpus(); n > 0 {
			period := uint64(cpuPeriod)
			quota := max(n/(1e9/cpuPeriod), 1000) // the kernel's minimum is 1 ms
			res.CPU = &specs.LinuxCPU{Quota: &quota, Period: &period}
		}
		memory, err := memoryLimits(l, root)
		if err != nil {
			return err
		}
		res.Memory = memory
		if n := l.GetPids(); n > 0 {
			res.Pids = &specs.LinuxPids{Limit: &n}
		}
		return nil
	}
}

// memoryLimits returns the limits for memory and swap, or nil if there are none. If the kernel supports
// it, a memory limit also limits swap, so that a container cannot exceed it by swapping.
func memoryLimits(l *modelv1.Limits, root string) (*specs.LinuxMemory, error) {
	out := &specs.LinuxMemory{}
	if n := l.GetMemoryBytes(); n > 0 {
		if !CanLimit(root, "memory") {
			return nil, errors.New("this node cannot limit memory, because its cgroups have no memory controller; start its kernel with cgroup_enable=memory or omit --limit-memory")
		}
		out.Limit = &n
		total := n + l.GetSwapBytes()
		if l.GetSwapBytes() < 0 {
			total = -1 // no limit
		}
		if swapLimited(root) {
			out.Swap = &total
		} else if l.GetSwapBytes() > 0 {
			return nil, errors.New("this node cannot limit swap space; start its kernel with swapaccount=1 or omit --memory-swap")
		}
	}
	if l != nil && l.Swappiness != nil {
		if unified(root) {
			return nil, errors.New("this node has cgroup v2, which has no swappiness for containers; omit --memory-swappiness")
		}
		n := uint64(l.GetSwappiness())
		out.Swappiness = &n
	}
	if *out == (specs.LinuxMemory{}) {
		return nil, nil
	}
	return out, nil
}

// ulimits maps the usual names of process limits to the kernel's.
var ulimits = map[string]string{
	"as": "RLIMIT_AS", "core": "RLIMIT_CORE", "cpu": "RLIMIT_CPU", "data": "RLIMIT_DATA",
	"fsize": "RLIMIT_FSIZE", "locks": "RLIMIT_LOCKS", "memlock": "RLIMIT_MEMLOCK",
	"msgqueue": "RLIMIT_MSGQUEUE", "nice": "RLIMIT_NICE", "nofile": "RLIMIT_NOFILE",
	"nproc": "RLIMIT_NPROC", "rss": "RLIMIT_RSS", "rtprio": "RLIMIT_RTPRIO",
	"rttime": "RLIMIT_RTTIME", "sigpending": "RLIMIT_SIGPENDING", "stack": "RLIMIT_STACK",
}

// openFiles returns the default limit of open files. The soft limit is low, for programs
// that loop up to it; the hard limit is high, for programs that raise theirs. Neither
// exceeds this process's own limit, which runc may not be allowed to exceed.
func openFiles() specs.POSIXRlimit {
	l := specs.POSIXRlimit{Type: "RLIMIT_NOFILE", Soft: 1024, Hard: 524288}
	var own unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &own) == nil {
		l.Hard = min(l.Hard, own.Max)
		l.Soft = min(l.Soft, l.Hard)
	}
	return l
}

// rlimits returns the process limits: those of the service, and a default for open files.
// -1 means no limit.
func rlimits(asked []*modelv1.Ulimit) ([]specs.POSIXRlimit, error) {
	set := map[string]specs.POSIXRlimit{
		"RLIMIT_NOFILE": openFiles(),
	}
	for _, u := range asked {
		name, ok := ulimits[strings.ToLower(u.GetName())]
		if !ok {
			return nil, fmt.Errorf("ulimit %q: no such limit", u.GetName())
		}
		set[name] = specs.POSIXRlimit{Type: name, Soft: uint64(u.GetSoft()), Hard: uint64(u.GetHard())}
		if set[name].Soft > set[name].Hard {
			return nil, fmt.Errorf("ulimit %s: soft limit %d is above the hard limit %d", u.GetName(), u.GetSoft(), u.GetHard())
		}
	}
	var out []specs.POSIXRlimit
	for _, l := range set {
		out = append(out, l)
	}
	slices.SortFunc(out, func(a, b specs.POSIXRlimit) int { return strings.Compare(a.Type, b.Type) })
	return out, nil
}
