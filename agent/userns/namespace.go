package userns

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/idmap"
)

// Create creates a user namespace and a network namespace that it owns, and mounts them at two paths. The network namespace is
// last: if it exists, both do.
func Create(ids idmap.Map, userPath, networkPath string) error {
	return withNamespaces(ids, creatorOf(ids), func(dir string) error {
		if err := bind(filepath.Join(dir, "user"), userPath); err != nil {
			return err
		}
		return bind(filepath.Join(dir, "net"), networkPath)
	})
}

// creatorOf returns the user who creates the namespace. The kernel counts the inotify instances of a whole namespace for its
// creator, so this is the last id of the range, which no process has. Without CAP_SYS_RESOURCE it is root, because runc can
// then set the limits of a container only in a namespace of root.
func creatorOf(ids idmap.Map) uint32 {
	if has, err := unix.PrctlRetInt(unix.PR_CAPBSET_READ, unix.CAP_SYS_RESOURCE, 0, 0, 0); err != nil || has == 0 {
		return 0
	}
	return ids.Root() + rangeSize - 1
}

// withNamespaces calls f with the directory in /proc that has the new namespaces of a process. A program with threads cannot
// create a user namespace for itself. The process is traced, so that it stops before its first instruction.
func withNamespaces(ids idmap.Map, creator uint32, f func(dir string) error) error {
	var mappings []syscall.SysProcIDMap
	for _, e := range ids {
		mappings = append(mappings, syscall.SysProcIDMap{ContainerID: int(e.Container), HostID: int(e.Host), Size: int(e.Size)})
	}
	var pid int
	err := idmap.ThreadUser{Effective: creator}.Run(func() (err error) {
		// If the daemon dies, the process continues, and only prints its help.
		pid, err = syscall.ForkExec("/proc/self/exe", []string{"skep-namespaces", "--help"}, &syscall.ProcAttr{Sys: &syscall.SysProcAttr{
			Cloneflags: unix.CLONE_NEWUSER | unix.CLONE_NEWNET, Ptrace: true,
			UidMappings: mappings, GidMappings: mappings, GidMappingsEnableSetgroups: true,
		}})
		return err
	})
	if errors.Is(err, unix.ENOSPC) {
		err = errors.New("the sysctl user.max_user_namespaces allows no further one")
	}
	if err != nil {
		return fmt.Errorf("create a user namespace: %w", err)
	}
	defer killTraced(pid)
	return f(fmt.Sprintf("/proc/%d/ns", pid))
}

// killTraced kills a traced child and waits for its end. Package os would take its stop for the end.
func killTraced(pid int) {
	_ = unix.Kill(pid, unix.SIGKILL) // the child keeps its id until the wait
	for {
		var status unix.WaitStatus
		if _, err := unix.Wait4(pid, &status, 0, nil); !errors.Is(err, unix.EINTR) && (err != nil || !status.Stopped()) {
			return
		}
	}
}

// bind makes path refer to a namespace, instead of an earlier one.
func bind(namespace, path string) error {
	err := errors.Join(Delete(path), os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o400))
	if err == nil {
		err = unix.Mount(namespace, path, "", unix.MS_BIND, "")
	}
	if err != nil {
		return fmt.Errorf("mount namespace %s: %w", path, err)
	}
	return nil
}

// Delete removes the path of a namespace, if it exists. The namespace ends with its last process.
func Delete(path string) error {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil && !errors.Is(err, unix.EINVAL) { // EINVAL: nothing is mounted
		return fmt.Errorf("unmount namespace %s: %w", path, err)
	}
	return os.Remove(path)
}

// ErrNoMapping is the error for a file system whose owners the kernel cannot map, such as NFS.
var ErrNoMapping = errors.New("its file system cannot map owners")

// ErrOldKernel is the error for a kernel that cannot map the owners of the files of a container, on any file system.
var ErrOldKernel = errors.New("the kernel cannot map the owners of files: want Linux 5.19 or later")

// CheckMapping returns nil if the kernel can mount source with the ids of a user namespace. recursive includes the mounts
// below source. It mounts nothing.
func CheckMapping(source, namespace string, recursive bool) error {
	ns, err := os.Open(namespace)
	if err != nil {
		return err
	}
	defer ns.Close()
	var below uint
	if recursive {
		below = unix.AT_RECURSIVE
	}
	tree, err := unix.OpenTree(unix.AT_FDCWD, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|below)
	if err != nil {
		return &os.PathError{Op: "open", Path: source, Err: err}
	}
	defer func() { _ = unix.Close(tree) }()
	err = unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH|below, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(ns.Fd())})
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EPERM) { // see mount_setattr(2)
		return ErrNoMapping
	}
	return err
}

// Probe returns nil if this host can create a user namespace with ids of the pool, and map the owners of the files in dir.
func Probe(pool Pool, dir string) error {
	ids := idmap.Map{{Host: pool.First, Size: LowIDs}}
	return withNamespaces(ids, creatorOf(ids), func(namespaces string) error {
		switch err := CheckMapping(dir, filepath.Join(namespaces, "user"), false); {
		case errors.Is(err, unix.ENOSYS):
			return ErrOldKernel
		case err != nil:
			return fmt.Errorf("%s: %w", dir, err)
		}
		return nil
	})
}
