package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
)

// EnterCommand returns a command line and its environment with which a user runs argv on the host
// in their own terminal. The lab does not manage that process, but it ends with the host.
func (h *Host) EnterCommand(argv ...string) (command, environment []string, err error) {
	if h.machine == nil {
		return nil, nil, fmt.Errorf("lab: enter %s: %w", h.name, ErrOff)
	}
	pid := strconv.Itoa(h.machine.init.Process.Pid)
	command = []string{
		"nsenter", "--target", pid, "--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup", "--",
	}
	return append(command, argv...), h.environment(), nil
}

// Sweep removes the remains of labs under dir whose owners have ended: processes,
// cgroups, links, mounts, directories. New calls it first. dir is as in Config.
func Sweep(dir string) error {
	if dir == "" {
		dir = defaultDir
	}
	cgroups, err := machineCgroups()
	if err == nil {
		err = sweep(dir, cgroups)
	}
	if err != nil {
		return fmt.Errorf("lab: remove the remains of crashed labs: %w", err)
	}
	return nil
}

// Orphans returns the names of the labs under dir that Sweep would remove, because their
// owners have ended.
func Orphans(dir string) []string {
	if dir == "" {
		dir = defaultDir
	}
	var out []string
	entries, _ := os.ReadDir(filepath.Clean(dir)) // without the directory, there are no labs
	for _, e := range entries {
		if orphaned(e.Name()) {
			out = append(out, e.Name())
		}
	}
	return out
}
