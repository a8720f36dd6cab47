package csidriver

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const (
	// maxCapacity limits a volume. The controller refuses a larger one.
	maxCapacity = 120 << 30
	// diskBytes is the size of each sparse file.
	diskBytes  = 128 << 30
	blockBytes = 4096
	// freeBlocksOffset is the position of s_free_blocks_count_lo in an ext4 file system.
	freeBlocksOffset = 1024 + 12
)

// A disk is a file with an ext4 file system. The file system has its largest size from the start, and the kernel reserves the blocks
// beyond the volume's capacity. A resize of a mounted ext4 would need CAP_SYS_RESOURCE, which root lacks on some CI machines.
type disk struct {
	path   string
	blocks int64 // free in the empty file system
	usable int64 // in bytes; NodeExpandVolume raises it to the capacity
}

func createDisk(ctx context.Context, path string, capacity int64) (*disk, error) {
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if err := f.Truncate(diskBytes); err != nil {
		return nil, err
	}
	mkfs := exec.CommandContext(ctx, "mkfs.ext4", "-q", "-m", "0", "-e", "remount-ro", "-b", fmt.Sprint(blockBytes), "-N", "65536",
		"-J", "size=16", "-O", "sparse_super2,^resize_inode", "-E", "lazy_journal_init", path)
	if out, err := mkfs.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("format %s: %w: %s", path, err, out)
	}
	var free [4]byte
	_, err = f.ReadAt(free[:], freeBlocksOffset)
	return &disk{path, int64(binary.LittleEndian.Uint32(free[:])), capacity}, err
}

// limit makes the file system that is mounted from a device full at the usable size.
func (d *disk) limit(on *device) error {
	setting := filepath.Join("/sys/fs/ext4", filepath.Base(on.Name()), "reserved_clusters")
	return os.WriteFile(setting, fmt.Append(nil, d.blocks-d.usable/blockBytes), 0)
}

// A device is an open loop device. It has a page cache of its own, as a host has.
type device struct {
	*os.File
	serial string
}

// connect sets up a free loop device for the disk.
func (d *disk) connect() (*device, error) {
	backing, err := os.OpenFile(d.path, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer backing.Close()
	serial := rand.Text()
	config := unix.LoopConfig{Fd: uint32(backing.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	copy(config.Info.File_name[:], serial)
	for range 100 { // another process can take the device first
		var f *os.File
		if f, err = openFreeLoop(); err != nil {
			continue
		}
		if err = unix.IoctlLoopConfigure(int(f.Fd()), &config); err == nil {
			return &device{f, serial}, nil
		}
		f.Close()
	}
	return nil, fmt.Errorf("set up a loop device for %s: %w", d.path, err)
}

func openFreeLoop() (*os.File, error) {
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return nil, err
	}
	defer control.Close()
	n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return nil, err
	}
	return os.OpenFile(fmt.Sprintf("/dev/loop%d", n), os.O_RDWR, 0)
}

// openDevice opens a loop device if it has the serial number. The kernel does not reuse a device while it is open.
func openDevice(path, serial string) (*os.File, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := unix.IoctlLoopGetStatus64(int(f.Fd()))
	if err != nil || unix.ByteSliceToString(info.File_name[:]) != serial {
		return nil, errors.Join(fmt.Errorf("%s is not the device of the volume", path), err, f.Close())
	}
	return f, nil
}

// isMounted reports whether any mount namespace of the machine has the file system of the device.
func (d *device) isMounted() bool {
	_, err := os.Stat(filepath.Join("/sys/fs/ext4", filepath.Base(d.Name())))
	return err == nil
}

// fence shrinks the device to less than a block, so that each further request fails, and closes it.
func (d *device) fence() error {
	// A change waits for the requests in the queue. The second one waits for those that passed the check of the size during the first.
	for range 2 {
		if err := unix.IoctlLoopSetStatus64(int(d.Fd()), &unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR, Sizelimit: 512}); err != nil {
			return fmt.Errorf("fence %s: %w", d.Name(), err)
		}
	}
	return d.Close()
}
