package containerd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
)

// The containers of all teams are below one cgroup, whose limits leave a reserve to the daemon and the host. At the limit for
// memory, the kernel kills a process of a team. At that for process ids, the teams start no further process or thread.

// teamsCgroup is the name of that cgroup in Config.CgroupParent.
const teamsCgroup = "teams"

// The reserve is a tenth of the memory, within bounds, and a quarter of the process ids.
const (
	memoryReserveShare = 10
	minMemoryReserve   = 256 << 20
	maxMemoryReserve   = 4 << 30
	pidsReserveShare   = 4
)

// A task also takes these outside of its cgroup, for its shim and its pipes. They lower the limits of the teams, as its secrets do.
const (
	taskOverheadMemory = 8 << 20
	taskOverheadPids   = 16
)

// filesSizeFile is the file in a task's directory with the bytes of its secrets and configs. It is missing for less than
// minRecordedFiles, so that most containers start without a write to the disk.
const (
	filesSizeFile    = "files-size"
	minRecordedFiles = 1 << 20
)

// errNoRoomForTeams rejects a task whose overhead would come out of the reserve.
var errNoRoomForTeams = taskstate.Reject(errors.New("the tasks of teams take all the memory or process ids that this node has for them: run fewer tasks here, or add a node"))

// newCgroup returns the cgroup for a new container, as a path below the root of each hierarchy.
func (r *Runtime) newCgroup(s exec.Spec) string {
	if s.HasTeam() {
		return path.Join(r.cfg.CgroupParent, teamsCgroup, s.Task.String())
	}
	return path.Join(r.cfg.CgroupParent, s.Task.String())
}

// cgroup returns the cgroup of a container with a process. A container stays where it was created, also if an older version has
// created it, or if its service gets or loses a team.
func (r *Runtime) cgroup(task id.ID) string {
	if group := path.Join(r.cfg.CgroupParent, teamsCgroup, task.String()); exists(cgroupDir(cgroupRoot, "pids", group)) {
		return group
	}
	return path.Join(r.cfg.CgroupParent, task.String())
}

// cgroupDir returns the directory with the files of a controller.
func cgroupDir(root, controller, group string) string {
	if unified(root) {
		controller = ""
	}
	return filepath.Join(root, controller, group)
}

// amounts are bytes of memory and a number of process ids.
type amounts struct{ memory, pids uint64 }

// teamLimits returns the limits for all teams on a host, and false if the overhead of their tasks would take more than three quarters of them.
func teamLimits(host, overhead amounts) (limits amounts, fits bool) {
	memory := host.memory - min(max(host.memory/memoryReserveShare, minMemoryReserve), maxMemoryReserve, host.memory/2)
	pids := host.pids - host.pids/pidsReserveShare
	taken := amounts{min(overhead.memory, memory/4*3), min(overhead.pids, pids/4*3)}
	return amounts{memory - taken.memory, pids - taken.pids}, taken == overhead
}

// hostAmounts returns what the kernel has for all processes.
func hostAmounts() (amounts, error) {
	var host unix.Sysinfo_t
	if err := unix.Sysinfo(&host); err != nil {
		return amounts{}, fmt.Errorf("read the size of the memory: %w", err)
	}
	const mostPids = 1 << 22 // PID_MAX_LIMIT of linux/threads.h
	return amounts{host.Totalram * uint64(host.Unit), lowered(lowered(mostPids, "/proc/sys/kernel/pid_max"), "/proc/sys/kernel/threads-max")}, nil
}

// lowered returns n, or the limit in a file if that is lower.
func lowered(n uint64, file string) uint64 {
	if limit := number(file); limit > 0 {
		return min(n, limit)
	}
	return n
}

// limitTeams adapts the limits of the teams to their present tasks. runc creates the cgroup with the first of them, and
// enables its controllers.
func (r *Runtime) limitTeams() error {
	host, err := hostAmounts()
	if err != nil {
		return err
	}
	return r.limitTeamsIn(cgroupRoot, host)
}

func (r *Runtime) limitTeamsIn(root string, host amounts) error {
	files, group := cgroupV1, path.Join(r.cfg.CgroupParent, teamsCgroup)
	if unified(root) {
		files = cgroupV2
	}
	at := func(controller, group, file string) string {
		return filepath.Join(cgroupDir(root, controller, group), file)
	}
	tasks, overhead, err := r.teamTasks(cgroupDir(root, "pids", group))
	if tasks == 0 {
		return err
	}
	for above := group; above != "/"; { // the host can be a container itself
		above = path.Dir(above)
		host = amounts{lowered(host.memory, at("memory", above, files.memoryLimit)), lowered(host.pids, at("pids", above, "pids.max"))}
	}
	limits, fits := teamLimits(host, overhead)
	err = errors.Join(
		setLimit(at("memory", group, files.memoryLimit), limits.memory),
		setLimit(at("pids", group, "pids.max"), limits.pids),
		// Otherwise all teams together would get the CPU time of one other task.
		setLimit(at("cpu", group, files.weight), min(tasks*files.defaultWeight, files.maxWeight)),
	)
	if !fits || errors.Is(err, unix.EBUSY) { // cgroup v1 refuses a limit below the usage
		return errNoRoomForTeams
	}
	return err
}

// teamTasks returns the number of the tasks in the directory of the teams' cgroup, and what they take outside of it.
func (r *Runtime) teamTasks(dir string) (tasks uint64, overhead amounts, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, overhead, fmt.Errorf("list the tasks of teams: %w", err)
	}
	for _, e := range entries {
		if e.IsDir() {
			tasks++
			overhead.memory += taskOverheadMemory + number(filepath.Join(r.taskDir(e.Name()), filesSizeFile))
			overhead.pids += taskOverheadPids
		}
	}
	return tasks, overhead, nil
}

// setLimit writes a file of a cgroup, unless the kernel lacks its controller.
func setLimit(file string, n uint64) error {
	if !exists(file) {
		return nil
	}
	if err := os.WriteFile(file, strconv.AppendUint(nil, n, 10), 0); err != nil {
		return fmt.Errorf("limit the tasks of teams: %w", err)
	}
	return nil
}

// recordFilesSize stores the size of the secrets and configs of a team's task. The kernel charges them to the daemon, which has written them.
func (c *controller) recordFilesSize(size int) error {
	if size < minRecordedFiles || !c.spec.HasTeam() {
		return nil
	}
	return writeChanged(filepath.Join(c.taskDir(c.ContainerID()), filesSizeFile), strconv.Itoa(size))
}
