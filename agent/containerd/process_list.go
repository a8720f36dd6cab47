package containerd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
)

// Processes returns the processes in the container of a task, sorted by process id. It returns
// [exec.ErrGone] without a running process. It does not ask containerd.
func (r *Runtime) Processes(task id.ID) ([]exec.ProcessInfo, error) {
	pids, err := pidsBelow(cgroupDir(cgroupRoot, "pids", r.cgroup(task)))
	if err != nil {
		return nil, fmt.Errorf("list the processes of container %s: %w", task, err)
	}
	boot, err := bootTime()
	if err != nil {
		return nil, err
	}
	var found []exec.ProcessInfo
	ids := r.ranges.Of(task)
	for _, pid := range pids {
		if p, err := processInfo(pid, boot); err == nil { // otherwise it has just ended
			p.UID = ids.ToContainer(p.UID)
			found = append(found, p)
		}
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("list the processes of container %s: %w", task, exec.ErrGone)
	}
	slices.SortFunc(found, func(a, b exec.ProcessInfo) int { return cmp.Compare(a.PID, b.PID) })
	return found, nil
}

// pidsBelow returns the processes of a cgroup and of the cgroups below it, which a container can
// create.
func pidsBelow(dir string) (pids []int, err error) {
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // removed meanwhile
		}
		if err != nil || d.Name() != "cgroup.procs" {
			return err
		}
		text, err := os.ReadFile(path)
		for _, field := range strings.Fields(string(text)) {
			if pid, err := strconv.Atoi(field); err == nil {
				pids = append(pids, pid)
			}
		}
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) || errors.Is(err, unix.EOPNOTSUPP) { // removed, or with threads only
			return nil
		}
		return err
	})
	return pids, err
}

// bootTime returns the time from which the kernel counts the start of processes.
func bootTime() (time.Time, error) {
	var since unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &since); err != nil {
		return time.Time{}, fmt.Errorf("read the time since boot: %w", err)
	}
	return time.Now().Add(-time.Duration(since.Nano())), nil
}

// clockTick is the unit of times in /proc/PID/stat. It is the same on every architecture of Linux
// that Go supports.
const clockTick = time.Second / 100

// processInfo reads a process from /proc. Its user id is that of the host.
func processInfo(pid int, boot time.Time) (p exec.ProcessInfo, err error) {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return p, err
	}
	stat, err := process.Stat()
	if err != nil {
		return p, err
	}
	status, err := process.NewStatus()
	if err != nil {
		return p, err
	}
	args, err := commandLine(pid)
	return exec.ProcessInfo{
		PID: pid, Parent: stat.PPID, UID: uint32(status.UIDs[0]), Terminal: terminalName(uint64(uint32(stat.TTY))),
		CPU: time.Duration(stat.UTime+stat.STime) * clockTick, StartedAt: boot.Add(time.Duration(stat.Starttime) * clockTick),
		Command: cmp.Or(strings.TrimSpace(strings.ReplaceAll(string(args), "\x00", " ")), "["+stat.Comm+"]"),
	}, err
}

// maxCommandLine limits the bytes that are read of a command line: a little more than users see, so that they get the mark of a
// cut. Thousands of processes can share one of several megabytes.
const maxCommandLine = 4<<10 + 64

// commandLine returns the beginning of a command line. procfs would read a megabyte of it.
func commandLine(pid int) ([]byte, error) {
	f, err := os.Open(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, maxCommandLine))
}

// terminalName returns the name of a terminal from its device number, "" for none.
func terminalName(device uint64) string {
	major, minor := unix.Major(device), unix.Minor(device)
	switch {
	case device == 0:
		return ""
	case major >= 136 && major <= 143: // Unix98 terminals
		return fmt.Sprintf("pts/%d", (major-136)<<20|minor)
	}
	return fmt.Sprintf("%d:%d", major, minor)
}
