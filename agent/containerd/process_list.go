package containerd

import (
	"bytes"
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
		if p, err := processInfo(fmt.Sprintf("/proc/%d", pid), boot); err == nil { // otherwise it has just ended
			p.PID, p.UID = pid, ids.ToContainer(p.UID)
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

// processInfo reads a process from its directory in /proc.
func processInfo(dir string, boot time.Time) (p exec.ProcessInfo, err error) {
	stat, err := os.ReadFile(filepath.Join(dir, "stat"))
	if err != nil {
		return p, err
	}
	s, err := parseProcess(stat)
	if err != nil {
		return p, err
	}
	p.Parent, p.Terminal, p.CPU, p.StartedAt = s.parent, terminalName(s.terminal), time.Duration(s.used)*clockTick, boot.Add(time.Duration(s.started)*clockTick)
	status, err := os.ReadFile(filepath.Join(dir, "status"))
	if err != nil {
		return p, err
	}
	_, after, _ := bytes.Cut(status, []byte("\nUid:"))
	if _, err := fmt.Sscan(string(after), &p.UID); err != nil {
		return p, fmt.Errorf("%s/status: user: %w", dir, err)
	}
	args, err := commandLine(dir)
	if p.Command = strings.TrimSpace(strings.ReplaceAll(string(args), "\x00", " ")); p.Command == "" {
		p.Command = "[" + s.name + "]"
	}
	return p, err
}

// maxCommandLine limits the bytes that are read of a command line: a little more than users see, so that they get the mark of a
// cut. Thousands of processes can share one of several megabytes.
const maxCommandLine = 4<<10 + 64

func commandLine(dir string) ([]byte, error) {
	f, err := os.Open(filepath.Join(dir, "cmdline"))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, maxCommandLine))
}

// processStatus is a part of /proc/PID/stat.
type processStatus struct {
	name     string
	parent   int
	terminal uint64 // device number
	// used is the CPU time, and started the start since boot, both in clock ticks.
	used, started uint64
}

// parseProcess parses /proc/PID/stat.
func parseProcess(stat []byte) (processStatus, error) {
	// The name, in parentheses, may contain any character; the rest has a fixed format.
	open, end := bytes.IndexByte(stat, '('), bytes.LastIndexByte(stat, ')')
	if open < 0 || end < open {
		return processStatus{}, errors.New("process status: it has no name")
	}
	fields := strings.Fields(string(stat[end+1:])) // the first one is the state, field 3 in proc(5)
	const first = 3
	var n [23]uint64
	for _, i := range []int{4, 7, 14, 15, 22} {
		if i-first >= len(fields) {
			return processStatus{}, fmt.Errorf("process status: field %d is missing", i)
		}
		var err error
		if n[i], err = strconv.ParseUint(fields[i-first], 10, 64); err != nil {
			return processStatus{}, fmt.Errorf("process status: field %d: %w", i, err)
		}
	}
	return processStatus{name: string(stat[open+1 : end]), parent: int(n[4]), terminal: n[7], used: n[14] + n[15], started: n[22]}, nil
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
