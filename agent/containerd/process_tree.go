package containerd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/skep-project/skep/agent/detached"
)

// killTree kills a process of a container with its descendants and the processes of its
// session. runc starts each process in a session of its own. A descendant stays in the session
// when its parent ends, unless it made another one. init is the container's first process; other
// containers are safe, because killTree compares the pid namespaces.
func killTree(init, root int) error {
	namespace, err := pidNamespace(init)
	if err != nil {
		return nil // the container has ended, and with it all its processes
	}
	killed := map[int]bool{}
	for {
		processes, err := readProcesses()
		if err != nil {
			return err
		}
		found := false
		for _, pid := range tree(processes, root) {
			if killed[pid] {
				continue
			}
			if err := killIn(namespace, pid); err != nil {
				return err
			}
			killed[pid], found = true, true
		}
		if !found { // a killed process starts no others
			return nil
		}
	}
}

// killChildren calls killTree for each child of a process, and leaves the process itself running. It reports whether there
// was a child, which can be a zombie.
func killChildren(init, parent int) (found bool, err error) {
	processes, err := readProcesses()
	if err != nil {
		return false, err
	}
	for pid, p := range processes {
		if p.parent != parent {
			continue
		}
		found = true
		if err := killTree(init, pid); err != nil {
			return true, err
		}
	}
	return found, nil
}

// reapTimeout limits the wait for a process to reap its killed children. A stopped or frozen process never does.
const reapTimeout = time.Second

// endChildren kills the children of a process and waits until that process has reaped them, so that its own end does not
// pass them to the container's first process.
func endChildren(init, parent int) error {
	for deadline := time.Now().Add(reapTimeout); ; time.Sleep(reapTimeout / 50) {
		if found, err := killChildren(init, parent); err != nil || !found || time.Now().After(deadline) {
			return err
		}
	}
}

// killIn kills a process if it belongs to the pid namespace.
func killIn(namespace string, pid int) error {
	p, err := detached.Open(pid) // first, because another process can get the pid later
	if err != nil {
		return nil // it has ended
	}
	defer p.Release()
	if its, err := pidNamespace(pid); err != nil || its != namespace {
		return nil
	}
	return p.Signal(syscall.SIGKILL)
}

// pidNamespace returns a text that only the processes of one container have in common. In the pid namespace of the host, which
// node plugins use, the cgroups take the place of the namespace.
func pidNamespace(pid int) (string, error) {
	its, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/pid", pid))
	if host, _ := os.Readlink("/proc/self/ns/pid"); err != nil || its != host {
		return its, err
	}
	groups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	return string(groups), err
}

// processStat is a process's parent and session.
type processStat struct{ parent, session int }

// tree returns the pids of root, of its descendants and of the processes of its session.
func tree(processes map[int]processStat, root int) []int {
	var pids []int
	for pid := range processes {
		if inTree(processes, pid, root) {
			pids = append(pids, pid)
		}
	}
	return pids
}

func inTree(processes map[int]processStat, pid, root int) bool {
	for range len(processes) { // a list that was read while processes changed can have a circle
		p, exists := processes[pid]
		if !exists {
			return false
		}
		if pid == root || p.session == root {
			return true
		}
		pid = p.parent
	}
	return false
}

// readProcesses returns all processes of the host.
func readProcesses() (map[int]processStat, error) {
	all, err := procfs.AllProcs()
	if err != nil {
		return nil, err
	}
	processes := make(map[int]processStat, len(all))
	for _, p := range all {
		stat, err := p.Stat()
		if errors.As(err, new(*fs.PathError)) {
			continue // it has ended
		}
		if err != nil {
			return nil, fmt.Errorf("/proc/%d/stat: %w", p.PID, err)
		}
		processes[p.PID] = processStat{parent: stat.PPID, session: stat.Session}
	}
	return processes, nil
}
