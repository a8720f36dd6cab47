package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/cli/lab/hosts"
)

// fillerName is the file in a host's state directory with which FillDisk uses up the
// space.
const fillerName = ".skep-lab-filler"

// fiFreeze is the ioctl request that freezes a file system (linux/fs.h).
const fiFreeze = 0xC0045877

// The ioctl request that shuts an ext4 file system down at once (fs/ext4/ext4.h), and its
// flag to discard all unwritten data.
const (
	extShutdown = 0x8004587D
	goingNoLog  = 2
)

// CreateDisk gives a host that is off its own disk under StateDir, of the given size. The disk
// is an ext4 file system in a sparse file and hides the old content of StateDir. Without
// it, the host shares the machine's disk, on which faults cannot be limited to one host.
func (h *Host) CreateDisk(bytes int64) error {
	return h.createDisk(bytes, "mkfs.ext4", "-q", "-F", "-m", "0", "-e", "remount-ro")
}

// CreateXFSDisk is like CreateDisk, with a file system that has reflinks. Of the faults, it supports only FillDisk.
func (h *Host) CreateXFSDisk(bytes int64) error {
	return h.createDisk(bytes, "mkfs.xfs", "-q", "-m", "reflink=1")
}

func (h *Host) createDisk(bytes int64, mkfs string, args ...string) error {
	if h.Up() || h.disk {
		return fmt.Errorf("lab: disk of %s: the host must be off and have no disk of its own", h.Name())
	}
	image := filepath.Join(h.Dir(), diskImage)
	f, err := os.Create(image)
	if err == nil {
		err = errors.Join(f.Truncate(bytes), f.Close())
	}
	if err == nil {
		err = command(mkfs, append(args, image)...)
	}
	if err == nil {
		err = mountDisk(h.Dir(), h.stateDir())
	}
	if err != nil {
		return fmt.Errorf("lab: disk of %s: %w", h.Name(), err)
	}
	h.disk = true
	return nil
}

// diskImage is the file in a host's directory that contains its disk.
const diskImage = "disk.img"

func mountDisk(dir, at string) error {
	return command("mount", "-o", "loop", filepath.Join(dir, diskImage), at)
}

func command(name string, args ...string) error {
	return commandContext(context.Background(), name, args...)
}

// commandContext runs a command of the machine. Its error contains the output.
func commandContext(ctx context.Context, name string, args ...string) error {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, strings.TrimSpace(string(out)))
	}
	return nil
}

// FillDisk fills the host's disk except for leave bytes, until EmptyDisk.
func (h *Host) FillDisk(leave int64) error {
	var s unix.Statfs_t
	if err := errors.Join(h.ownDisk(), unix.Statfs(h.stateDir(), &s)); err != nil {
		return fmt.Errorf("lab: fill the disk of %s: %w", h.Name(), err)
	}
	take := int64(s.Bavail)*s.Bsize - leave
	if take <= 0 {
		return nil // already full enough
	}
	f, err := os.OpenFile(filepath.Join(h.stateDir(), fillerName), os.O_CREATE|os.O_WRONLY, 0o600)
	if err == nil {
		err = errors.Join(unix.Fallocate(int(f.Fd()), 0, 0, take), f.Close())
	}
	if err != nil && !errors.Is(err, unix.ENOSPC) { // other processes used the space at the same time
		return fmt.Errorf("lab: fill the disk of %s: %w", h.Name(), err)
	}
	return nil
}

// EmptyDisk frees the space that FillDisk used. It stays free if the disk fails next.
func (h *Host) EmptyDisk() error {
	err := os.Remove(filepath.Join(h.stateDir(), fillerName))
	if err == nil {
		err = withDirFD(h.stateDir(), unix.Fsync)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("lab: empty the disk of %s: %w", h.Name(), err)
	}
	return nil
}

// StallDisk blocks every write and sync to the host's disk, as on a disk that hangs,
// until ReleaseDisk or the end of the host or lab. Blocked processes cannot be killed.
func (h *Host) StallDisk() error {
	err := h.ownDisk()
	if err == nil && !h.stalled {
		err = h.withDiskFD(func(fd int) error { return unix.IoctlSetInt(fd, fiFreeze, 0) })
	}
	if err != nil {
		return fmt.Errorf("lab: stall the disk of %s: %w", h.Name(), err)
	}
	h.stalled = true
	return nil
}

// ReleaseDisk undoes StallDisk.
func (h *Host) ReleaseDisk() error {
	if !h.stalled {
		return nil
	}
	if err := hosts.ThawDisk(h.stateDir()); err != nil {
		return fmt.Errorf("lab: release the disk of %s: %w", h.Name(), err)
	}
	h.stalled = false
	return nil
}

// BreakDisk makes every read and write of the host's disk fail with an I/O error, as on a
// broken disk, until RepairDisk. Data without a finished sync is lost.
//
// During the call, the host's processes are frozen outside the kernel. Otherwise a sync that
// runs during the shutdown of an ext4 sometimes reports success, although its data is
// lost (Linux 6.18). No real disk does that.
func (h *Host) BreakDisk() error {
	err := h.ownDisk()
	if err == nil {
		err = h.WhileFrozen(func() error {
			return h.withDiskFD(func(fd int) error { return unix.IoctlSetPointerInt(fd, extShutdown, goingNoLog) })
		})
	}
	if err != nil {
		return fmt.Errorf("lab: break the disk of %s: %w", h.Name(), err)
	}
	return nil
}

// ReadOnlyDisk makes the host's disk read-only, as the kernel does after a file system
// error, until RepairDisk. Data without a finished sync is lost.
func (h *Host) ReadOnlyDisk() error {
	err := h.ownDisk()
	var s unix.Stat_t
	if err == nil {
		err = unix.Stat(h.stateDir(), &s)
	}
	if err == nil {
		var device string
		device, err = os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(s.Dev), unix.Minor(s.Dev)))
		if err == nil {
			err = os.WriteFile(filepath.Join("/sys/fs/ext4", filepath.Base(device), "trigger_fs_error"), []byte("1"), 0)
		}
	}
	if err != nil {
		return fmt.Errorf("lab: make the disk of %s read-only: %w", h.Name(), err)
	}
	return nil
}

// RepairDisk ends the effect of BreakDisk or ReadOnlyDisk. The host must be off.
func (h *Host) RepairDisk() error {
	err := h.ownDisk()
	if h.Up() {
		err = errors.New("the host is on")
	}
	if err == nil {
		err = h.remountDisk(filepath.Join(h.Dir(), diskImage))
	}
	if err != nil {
		return fmt.Errorf("lab: repair the disk of %s: %w", h.Name(), err)
	}
	return nil
}

// remountDisk replaces the disk with a copy of the image source. A file system that was shut down or made read-only recovers only
// after its last unmount, and any process of the machine with a newer mount namespace has a mount of it.
func (h *Host) remountDisk(source string) error {
	if err := unix.Unmount(h.stateDir(), 0); err != nil {
		return err
	}
	image := filepath.Join(h.Dir(), diskImage)
	if err := command("cp", "--sparse=always", source, image+".new"); err != nil {
		return err
	}
	if err := os.Rename(image+".new", image); err != nil {
		return err
	}
	return mountDisk(h.Dir(), h.stateDir())
}

func (h *Host) stateDir() string { return filepath.Join(h.Dir(), "state") }

func (h *Host) ownDisk() error {
	if !h.disk {
		return errors.New("the host has no disk of its own")
	}
	return nil
}

// withDiskFD calls ask with a file descriptor on the host's own disk. It fails if that disk is not mounted, because
// the request would then freeze or shut down the file system of the machine.
func (h *Host) withDiskFD(ask func(fd int) error) error {
	return withDirFD(h.stateDir(), func(fd int) error {
		if err := checkLoopDevice(fd, filepath.Join(h.Dir(), diskImage)); err != nil {
			return fmt.Errorf("%s is not on the host's own disk: %w", h.stateDir(), err)
		}
		return ask(fd)
	})
}

// checkLoopDevice returns an error unless the file of fd is on a loop device that is stored in image.
func checkLoopDevice(fd int, image string) error {
	var s unix.Stat_t
	if err := unix.Fstat(fd, &s); err != nil {
		return err
	}
	backing, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/loop/backing_file", unix.Major(s.Dev), unix.Minor(s.Dev)))
	if err != nil {
		return err
	}
	want, err := filepath.EvalSymlinks(image)
	if got := strings.TrimSpace(string(backing)); err == nil && got != want {
		err = fmt.Errorf("its loop device is stored in %s, want %s", got, want)
	}
	return err
}

// withDirFD opens the file system at dir and calls ask with the file descriptor.
func withDirFD(dir string, ask func(fd int) error) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return ask(int(f.Fd()))
}
