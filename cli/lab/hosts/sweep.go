package hosts

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// namePrefix is the first part of every lab's name. The owner's PID namespace, its pid, the
// start time of that process and the lab's number in the process follow.
const namePrefix = "skep-lab-"

// localPrefix returns the first part of the names of the labs whose owners are in the PID namespace of this process.
func localPrefix() string {
	var namespace unix.Stat_t
	_ = unix.Stat("/proc/self/ns/pid", &namespace) // fails in a kernel without PID namespaces, where no host boots
	return namePrefix + strconv.FormatUint(namespace.Ino, 36) + "-"
}

// newNames returns the name of a new lab, which identifies its process, and a short form for names of at most 15 characters.
func newNames() (name, shortID string) {
	pid, number := os.Getpid(), labs.Add(1)
	return fmt.Sprintf("%s%d-%s-%d", localPrefix(), pid, startTime(pid), number), fmt.Sprintf("sk%d%c", pid, 'a'+rune(number%26))
}

// startTime returns the start time of a process in ticks since boot. It is empty if there
// is no such process.
func startTime(pid int) string {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return ""
	}
	stat, err := p.Stat()
	if err != nil {
		return ""
	}
	return strconv.FormatUint(stat.Starttime, 10)
}

// orphaned reports whether name belongs to a lab whose owner has ended. Containers can share cgroups, links and
// directories, but a pid from another PID namespace says nothing about its process.
func orphaned(name string) bool {
	rest, ok := strings.CutPrefix(name, localPrefix())
	parts := strings.Split(rest, "-")
	if !ok || len(parts) != 3 {
		return false
	}
	pid, err := strconv.Atoi(parts[0])
	return err == nil && startTime(pid) != parts[1]
}

// sweep removes the remains of labs whose owners have ended: processes, cgroups, links,
// mounts, directories.
func sweep(dir string, cgroups []cgroup) error {
	lock, err := lockLabs()
	if err != nil {
		return err
	}
	defer lock.Close()
	stale := map[string]bool{}
	note := func(name string) {
		if orphaned(name) {
			stale[name] = true
		}
	}
	links, err := listRetrying(netlink.LinkList)
	if err != nil {
		return fmt.Errorf("list links: %w", err)
	}
	for _, link := range links {
		note(link.Attrs().Alias)
	}
	for _, root := range append([]string{dir}, mounts(cgroups)...) {
		entries, _ := os.ReadDir(root)
		for _, e := range entries {
			note(e.Name())
		}
	}
	var all []error
	for name := range stale {
		all = append(all, removeLab(dir, name, cgroups))
	}
	return errors.Join(all...)
}

// RemoveAll removes what the labs under dir have created. The caller knows that their owners have ended: after a restart
// of the machine, another process can have the id and the start time of an owner.
func RemoveAll(dir string) error {
	cgroups, err := machineCgroups()
	if err != nil {
		return fmt.Errorf("lab: %w", err)
	}
	entries, err := os.ReadDir(dir)
	all := []error{err}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), namePrefix) && e.IsDir() {
			all = append(all, removeLab(dir, e.Name(), cgroups))
		}
	}
	return errors.Join(all...)
}

// removeLab removes a lab without an owner. After an error it keeps the directory, by which the next call finds the lab.
func removeLab(dir, name string, cgroups []cgroup) error {
	all := []error{thaw(name, cgroups)} // frozen processes cannot be killed
	for _, at := range mountsBelow(filepath.Join(dir, name)) {
		_ = ThawDisk(at) // nor can processes that wait for a frozen disk
	}
	for _, c := range cgroups {
		all = append(all, c.remove(name))
	}
	if err := errors.Join(append(all, removeLinks(name))...); err != nil {
		return err
	}
	return removeDir(filepath.Join(dir, name))
}

// thaw thaws the processes of every host of a lab.
func thaw(name string, cgroups []cgroup) error {
	var all []error
	for _, c := range cgroups {
		hosts, _ := os.ReadDir(c.path(name))
		for _, h := range hosts {
			if h.IsDir() {
				_, err := c.freeze(name, h.Name(), false)
				all = append(all, err)
			}
		}
	}
	return errors.Join(all...)
}

func mounts(cgroups []cgroup) (dirs []string) {
	for _, c := range cgroups {
		dirs = append(dirs, c.Mount)
	}
	return dirs
}

// removeDisks thaws and unmounts the disks below dir.
func removeDisks(dir string) error {
	var all []error
	for _, at := range slices.Backward(mountsBelow(dir)) {
		_ = ThawDisk(at) // fails for most disks, which are not frozen
		all = append(all, unix.Unmount(at, unix.MNT_DETACH))
	}
	return errors.Join(all...)
}

// mountsBelow returns the mount points below dir, in the order in which they were
// mounted.
func mountsBelow(dir string) (at []string) {
	f, err := os.Open("/proc/self/mountinfo")
	if err != nil {
		return nil
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		fields := strings.Fields(lines.Text())
		if len(fields) < 5 {
			continue
		}
		path, err := strconv.Unquote(`"` + fields[4] + `"`) // spaces are written \040
		if err == nil && strings.HasPrefix(path, dir+"/") {
			at = append(at, path)
		}
	}
	return at
}

// fiThaw is the ioctl request that thaws a file system (linux/fs.h).
const fiThaw = 0xC0045878

// ThawDisk lets the writes to the frozen file system at dir continue.
func ThawDisk(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.IoctlSetInt(int(f.Fd()), fiThaw, 0)
}
