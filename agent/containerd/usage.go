package containerd

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
)

// Usage returns what the container of a task uses. It returns [exec.ErrGone] if no process of the
// container runs. It does not ask containerd.
func (r *Runtime) Usage(task id.ID) (exec.Usage, error) {
	group := r.cgroup(task)
	u, pid, err := readUsage(cgroupRoot, group)
	if err != nil {
		return exec.Usage{}, fmt.Errorf("read the usage of container %s: %w", task, err)
	}
	u.Shortage = r.shortages.add(task, readShortage(cgroupRoot, group, time.Now()))
	var host unix.Sysinfo_t
	if err := unix.Sysinfo(&host); err == nil {
		total := host.Totalram * uint64(host.Unit)
		if u.MemoryLimit == 0 || u.MemoryLimit > total {
			u.MemoryLimit = total
		}
	}
	if sharesNetwork(pid) {
		return u, nil
	}
	if p, err := procfs.NewProc(pid); err == nil { // otherwise the process has just ended
		u.Received, u.Sent = interfaceBytes(p)
	}
	return u, nil
}

// sharesNetwork reports whether a process uses the network of its host.
func sharesNetwork(pid int) bool {
	its, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", pid))
	own, oerr := os.Readlink("/proc/thread-self/ns/net") // other threads can be in the network of a container
	return err != nil || oerr != nil || its == own
}

// readUsage reads the usage of a cgroup and returns one of its processes. group is the path below
// the root of each hierarchy.
func readUsage(root, group string) (u exec.Usage, pid int, err error) {
	files := cgroupV1
	if unified(root) {
		files = cgroupV2
	}
	at := func(controller, file string) string { return filepath.Join(root, files.dirs[controller], group, file) }
	pids, err := os.ReadFile(at("pids", "cgroup.procs"))
	if err == nil {
		first, _, _ := bytes.Cut(pids, []byte("\n"))
		pid, err = strconv.Atoi(string(first))
	}
	if err != nil {
		return u, 0, exec.ErrGone
	}
	u.CPU = files.cpu(at)
	u.Memory = number(at("memory", files.memory))
	cache, _ := counter(at("memory", "memory.stat"), files.inactive)
	u.Memory -= min(u.Memory, uint64(cache))
	u.MemoryLimit = number(at("memory", files.memoryLimit))
	u.Processes = number(at("pids", "pids.current"))
	u.Read, u.Written = files.blocks(at)
	u.OOMKills = uint64(oomKills(root, group))
	throttled, _ := counter(at("cpu", "cpu.stat"), files.throttled)
	u.Throttled = time.Duration(throttled) * files.throttledUnit
	return u, pid, nil
}

// A cgroupPath returns the path of a controller's file in the cgroup of a container.
type cgroupPath func(controller, file string) string

// cgroupFiles has the names that differ between the versions of cgroups.
type cgroupFiles struct {
	dirs                          map[string]string // by controller; without an entry all are in one directory
	memory, memoryLimit, inactive string
	weight                        string // of a cgroup for CPU time, beside the others of its parent
	defaultWeight, maxWeight      uint64
	throttled                     string // in cpu.stat
	throttledUnit                 time.Duration
	cpu                           func(cgroupPath) time.Duration
	blocks                        func(cgroupPath) (read, written uint64)
}

var cgroupV1 = cgroupFiles{
	dirs:   map[string]string{"cpu": "cpu", "cpuacct": "cpuacct", "memory": "memory", "pids": "pids", "blkio": "blkio"},
	memory: "memory.usage_in_bytes", memoryLimit: "memory.limit_in_bytes", inactive: "total_inactive_file",
	weight: "cpu.shares", defaultWeight: 1024, maxWeight: 1 << 18,
	throttled: "throttled_time", throttledUnit: time.Nanosecond,
	cpu: func(at cgroupPath) time.Duration { return time.Duration(number(at("cpuacct", "cpuacct.usage"))) },
	blocks: func(at cgroupPath) (read, written uint64) {
		text, err := os.ReadFile(at("blkio", "blkio.throttle.io_service_bytes_recursive"))
		if err != nil { // before Linux 4.16
			text, _ = os.ReadFile(at("blkio", "blkio.throttle.io_service_bytes"))
		}
		return sumFields(text, "Read "), sumFields(text, "Write ")
	},
}

var cgroupV2 = cgroupFiles{
	memory: "memory.current", memoryLimit: "memory.max", inactive: "inactive_file",
	weight: "cpu.weight", defaultWeight: 100, maxWeight: 10_000,
	throttled: "throttled_usec", throttledUnit: time.Microsecond,
	cpu: func(at cgroupPath) time.Duration {
		used, _ := counter(at("cpu", "cpu.stat"), "usage_usec")
		return time.Duration(used) * time.Microsecond
	},
	blocks: func(at cgroupPath) (read, written uint64) {
		text, _ := os.ReadFile(at("io", "io.stat"))
		return sumFields(text, "rbytes="), sumFields(text, "wbytes=")
	},
}

// number returns the number in a file. It returns 0 for other text, for example "max".
func number(file string) uint64 {
	text, err := os.ReadFile(file)
	if err != nil {
		return 0 // the kernel lacks the controller
	}
	n, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	return n
}

// sumFields returns the sum of the numbers that follow a name, over all lines.
func sumFields(text []byte, name string) (sum uint64) {
	for line := range bytes.Lines(text) {
		_, after, found := strings.Cut(string(line), " "+name)
		value, _, _ := strings.Cut(strings.TrimSpace(after), " ")
		if n, err := strconv.ParseUint(value, 10, 64); found && err == nil {
			sum += n
		}
	}
	return sum
}

// interfaceBytes returns the bytes of all interfaces in the network of a process, except the
// loopback interface.
func interfaceBytes(p procfs.Proc) (received, sent uint64) {
	interfaces, _ := p.NetDev() // none if the process has just ended
	delete(interfaces, "lo")
	total := interfaces.Total()
	return total.RxBytes, total.TxBytes
}
