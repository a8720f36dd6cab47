package containerd

import (
	"bufio"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/exec"
)

// cgroupMount mounts the container's own cgroup, so that programs can read their limits
// there. On cgroup v2 the container also needs a cgroup namespace to hide the host's
// cgroups.
var cgroupMount = specs.Mount{Type: "cgroup", Source: "cgroup", Destination: cgroupRoot,
	Options: []string{"ro", "nosuid", "noexec", "nodev", "relatime"}}

// cgroupRoot is the mount point of the kernel's cgroups.
const cgroupRoot = "/sys/fs/cgroup"

// exitKilled is the exit code of a process that SIGKILL has ended. Shells and init processes pass it on.
const exitKilled = 128 + int32(syscall.SIGKILL)

// addOOMKills adds to an exit how many processes the kernel has killed for lack of memory. A container can outlive
// them, so they are the reason only of an exit by a kill. An exit keeps a count from before its cgroup was deleted.
func addOOMKills(end *exec.Exit, kills int) {
	end.OOMKills = max(end.OOMKills, kills)
	end.OOM = end.OOM || end.Code == exitKilled && kills > 0
}

// oomKills returns how many processes of a cgroup the kernel has killed because memory
// ran out; 0 if that is unknown. group is the path below the root of the hierarchy: that
// of the memory controller (v1) or the only one (v2).
func oomKills(root, group string) int {
	for _, file := range []string{
		filepath.Join(root, group, "memory.events"),
		filepath.Join(root, "memory", group, "memory.oom_control"),
	} {
		if n, ok := counter(file, "oom_kill"); ok {
			return n
		}
	}
	return 0
}

// counter returns the value of the line "name value" in a file.
func counter(file, name string) (int, bool) {
	f, err := os.Open(file)
	if err != nil {
		return 0, false
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		var key string
		var value int
		if n, _ := fmt.Sscan(lines.Text(), &key, &value); n == 2 && key == name {
			return value, true
		}
	}
	return 0, false
}

// unified reports whether the host uses cgroup v2 only.
func unified(root string) bool {
	_, err := os.Stat(filepath.Join(root, "cgroup.controllers"))
	return err == nil
}

// v1Files has a file for each controller that limits a task. With cgroup v1, the file exists only if the kernel can enforce that limit.
var v1Files = map[string]string{"memory": "memory.limit_in_bytes", "cpu": "cpu.cfs_quota_us", "pids": "cgroup.procs"}

// CanLimit reports whether the cgroups have the controller "memory", "cpu" or "pids". Some kernels start without one. root is the mount
// point of the cgroups.
func CanLimit(root, controller string) bool {
	if controllers, err := os.ReadFile(filepath.Join(root, "cgroup.controllers")); err == nil {
		return slices.Contains(strings.Fields(string(controllers)), controller)
	}
	_, err := os.Stat(filepath.Join(root, controller, v1Files[controller]))
	return err == nil
}

// swapLimited reports whether the kernel can limit a cgroup's swap.
func swapLimited(root string) bool {
	if unified(root) {
		return true // also true on a host without swap
	}
	_, err := os.Stat(filepath.Join(root, "memory", "memory.memsw.limit_in_bytes"))
	return err == nil
}
