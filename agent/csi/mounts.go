package csi

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

var (
	// ErrNoMount means that a path is not in the mount table of the host.
	ErrNoMount = errors.New("the driver's mount is not visible on the host")
	// ErrDeadMount means that a mount cannot work again.
	ErrDeadMount = errors.New("the mount is dead")
)

// Mounts are the mounts of a host. Paths contain no links. Probe, Flush and Unmount can block for any time.
type Mounts interface {
	// Share makes the mounts that a container creates below dir appear on the host.
	Share(dir string) error
	// Probe asks the file system that is mounted at path. It can return [ErrNoMount] and [ErrDeadMount].
	Probe(path string) error
	// Flush writes the cached data of the disk that is mounted at path, if there is one.
	Flush(path string) error
	// Unmount unmounts everything at and below path. It fails for a busy mount, which could still write.
	Unmount(path string) error
}

// HostMounts are the [Mounts] of the daemon's mount namespace.
type HostMounts struct{}

// Share mounts dir on itself, unless it is on a shared mount, as under systemd.
func (HostMounts) Share(dir string) error {
	above, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) {
		return m.Mountpoint != "/" && !strings.HasPrefix(dir+"/", m.Mountpoint+"/"), false
	})
	if err != nil {
		return err
	}
	nearest := &mountinfo.Info{}
	for _, m := range above {
		if len(m.Mountpoint) >= len(nearest.Mountpoint) {
			nearest = m
		}
	}
	if strings.HasPrefix(nearest.Optional, "shared:") {
		return nil
	}
	if nearest.Mountpoint != dir {
		if err := unix.Mount(dir, dir, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
			return err
		}
	}
	return unix.Mount("", dir, "", unix.MS_SHARED|unix.MS_REC, "")
}

// deadErrors come from a FUSE file system without its process, a deleted export, and a file system that has shut down.
var deadErrors = []error{unix.ENOTCONN, unix.ECONNABORTED, unix.ESTALE, unix.EIO}

// Probe takes a refusal as an answer: a server can deny root what it allows the container's user.
func (HostMounts) Probe(path string) error {
	found, err := mountinfo.GetMounts(mountinfo.SingleEntryFilter(path))
	if err != nil {
		return err
	}
	if len(found) == 0 {
		return ErrNoMount
	}
	for _, err := range []error{unix.Statfs(path, &unix.Statfs_t{}), unix.Stat(path, &unix.Stat_t{})} { // FUSE caches only the second
		if slices.Contains(deadErrors, err) {
			return fmt.Errorf("%w: %w", ErrDeadMount, err)
		}
	}
	return nil
}

// Flush leaves out file servers: a call that waits for a lost one would keep its mount busy.
func (HostMounts) Flush(path string) error {
	found, err := mountinfo.GetMounts(mountinfo.SingleEntryFilter(path))
	if err != nil || len(found) == 0 || !strings.HasPrefix(found[0].Source, "/dev/") {
		return err
	}
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(d.Fd())), d.Close())
}

// Unmount reads the mount table, so that it touches no file system if nothing is mounted.
func (HostMounts) Unmount(path string) error {
	found, err := mountinfo.GetMounts(mountinfo.PrefixFilter(path))
	if err != nil {
		return err
	}
	for _, m := range slices.Backward(found) {
		if err := unix.Unmount(m.Mountpoint, unix.UMOUNT_NOFOLLOW); err != nil {
			return fmt.Errorf("unmount %s: %w", m.Mountpoint, err)
		}
	}
	return nil
}

// removeLostAndFound removes the empty lost+found of a file system without other files. PostgreSQL refuses such a directory,
// and fsck creates it again. The volume is usable after any failure.
func removeLostAndFound(dir string) {
	d, err := os.Open(dir)
	if err != nil {
		return
	}
	defer d.Close()
	if names, _ := d.Readdirnames(2); slices.Equal(names, []string{"lost+found"}) {
		_ = unix.Rmdir(filepath.Join(dir, names[0]))
	}
}

// accessTimeout limits the wait for a file system. After it the volume has a fault, and the step is repeated.
const accessTimeout = 10 * time.Second

// An access runs one function at a time that the kernel may never let return. Its goroutine then outlives the caller.
type access struct {
	result chan error // nil while no function runs
}

// do returns the result of f. It first waits for the function of an earlier call.
func (a *access) do(ctx context.Context, f func() error) error {
	limit := time.After(accessTimeout)
	for own := a.result == nil; ; own = true {
		if own {
			result := make(chan error, 1)
			a.result = result
			go func() { result <- f() }()
		}
		select {
		case err := <-a.result:
			if a.result = nil; own {
				return err
			}
		case <-limit:
			return fmt.Errorf("the file system has not answered for %s", accessTimeout)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
