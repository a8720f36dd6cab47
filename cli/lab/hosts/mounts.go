package hosts

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/openroot"
)

// The lab's paths as the processes of a host see them.
const (
	// BinDir contains the programs of Config.Bin. It is first in PATH.
	BinDir = "/run/skep-lab/bin"
	// HostDir is the host's own directory, which is kept when the host reboots.
	HostDir = "/run/skep-lab/host"
	// BootIDFile contains the id of the host's current boot, in the kernel's format.
	BootIDFile = HostDir + "/boot-id"
	// StateDir is kept when the host reboots; the rest of /var/lib is not.
	StateDir = "/var/lib/skep"

	searchPath = BinDir + ":/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
)

// setupMounts sets up the host's mounts in the mount namespace of the calling process: /proc,
// /run, /tmp, /var/lib, /var/log, /etc and the cgroups.
func setupMounts(s spec) error {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("private mounts: %w", err)
	}
	// Open both now, because the mounts below may hide their paths.
	bin, err := unix.Open(s.Bin, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open %s: %w", s.Bin, err)
	}
	host, err := unix.Open(s.Dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open %s: %w", s.Dir, err)
	}
	for _, m := range []struct{ kind, target, data string }{
		{"proc", "/proc", ""},
		{"tmpfs", "/run", "mode=0755"},
		{"tmpfs", "/tmp", "mode=1777"},
		{"tmpfs", "/var/lib", "mode=0755"},
	} {
		if err := unmountBelow(m.target, s.Bin, s.Dir); err != nil {
			return err
		}
		if err := unix.Mount(m.kind, m.target, m.kind, unix.MS_NOSUID|unix.MS_NODEV, m.data); err != nil {
			return fmt.Errorf("mount %s: %w", m.target, err)
		}
	}
	if err := errors.Join(
		os.MkdirAll("/run/lock", 0o755),
		bind(fmt.Sprintf("/proc/self/fd/%d", bin), BinDir),
		bind(fmt.Sprintf("/proc/self/fd/%d", host), HostDir),
		bind(HostDir+"/state", StateDir),
		bind(HostDir+"/var-log", "/var/log"),
		privateEtc(),
		hide(s.Hidden),
		enterCgroups(s.Cgroups),
		unix.Sethostname([]byte(s.Name)),
	); err != nil {
		return fmt.Errorf("host %s: %w", s.Name, err)
	}
	if openroot.Needed() {
		return openroot.Enter()
	}
	return nil
}

// unmountBelow unmounts, in this mount namespace only, what is mounted below dir and is not
// needed to reach the paths in keep. The disks of other hosts are there: as long as any
// namespace has one mounted, its file system cannot recover from an error.
func unmountBelow(dir string, keep ...string) error {
	for _, at := range slices.Backward(mountsBelow(dir)) {
		needed := slices.ContainsFunc(keep, func(path string) bool {
			return strings.HasPrefix(path+"/", at+"/") || strings.HasPrefix(at, path+"/")
		})
		if needed {
			continue
		}
		err := unix.Unmount(at, unix.MNT_DETACH)
		// Another program can delete its mount point now, and then the kernel unmounts it here too.
		if err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.EINVAL) {
			return fmt.Errorf("unmount %s: %w", at, err)
		}
	}
	return nil
}

// bind creates target and mounts a directory of the host there, together with the mounts
// below it.
func bind(source, target string) error {
	if err := os.MkdirAll(target, 0o755); err != nil {
		return err
	}
	if err := unix.Mount(source, target, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("bind %s: %w", target, err)
	}
	return nil
}

// hide mounts an empty directory over each of dirs that exists.
func hide(dirs []string) error {
	for _, dir := range dirs {
		if err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=0700"); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("hide %s: %w", dir, err)
		}
	}
	return nil
}

// privateEtc mounts the host's own files over the machine's /etc. It also mounts the
// hosts file separately, so that the owner can add names while the host runs.
func privateEtc() error {
	options := "lowerdir=/etc,upperdir=" + HostDir + "/etc,workdir=" + HostDir + "/work"
	if err := unix.Mount("overlay", "/etc", "overlay", 0, options); err != nil {
		return fmt.Errorf("overlay on /etc: %w", err)
	}
	if err := unix.Mount(HostDir+"/hosts", "/etc/hosts", "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("bind /etc/hosts: %w", err)
	}
	return nil
}

// enterCgroups makes the calling process's cgroups the roots of the host's cgroup mounts.
// With cgroup v2 it moves the process into a child cgroup, because only a cgroup without
// processes can enable controllers for its children.
func enterCgroups(all []cgroup) error {
	for _, c := range all {
		if err := unix.Unmount(c.Mount, unix.MNT_DETACH); err != nil {
			return fmt.Errorf("unmount %s: %w", c.Mount, err)
		}
		if err := unix.Mount(c.Kind, c.Mount, c.Kind, unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, c.Options); err != nil {
			return fmt.Errorf("mount %s: %w", c.Mount, err)
		}
		if c.Kind != "cgroup2" || len(all) > 1 {
			continue
		}
		leaf := filepath.Join(c.Mount, "init")
		if err := os.Mkdir(leaf, 0o755); err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
		if err := os.WriteFile(filepath.Join(leaf, "cgroup.procs"), []byte("0"), 0o644); err != nil {
			return err
		}
		shareControllers(c.Mount)
	}
	return nil
}

// lookPath finds a command in the host's search path.
func lookPath(name string) (string, error) {
	if strings.Contains(name, "/") {
		return name, nil
	}
	for dir := range strings.SplitSeq(searchPath, ":") {
		path := filepath.Join(dir, name)
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0 {
			return path, nil
		}
	}
	return "", fmt.Errorf("command %q: not in %s", name, searchPath)
}
