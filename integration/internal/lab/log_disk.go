package lab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/cli/lab/hosts"
)

// CreateLogDisk gives a host that is off a separate ext4 file system for /var/log/skep, of the given size.
func (h *Host) CreateLogDisk(bytes int64) error {
	if h.Up() {
		return fmt.Errorf("lab: log disk of %s: the host must be off", h.Name())
	}
	err := errors.Join(os.MkdirAll(h.logDir(), 0o750), os.WriteFile(h.logImage(), nil, 0o600), os.Truncate(h.logImage(), bytes))
	if err == nil {
		err = command("mkfs.ext4", "-q", "-F", "-m", "0", h.logImage())
	}
	if err == nil {
		err = command("mount", "-o", "loop", h.logImage(), h.logDir())
	}
	if err != nil {
		return fmt.Errorf("lab: log disk of %s: %w", h.Name(), err)
	}
	return nil
}

// StallLogDisk blocks every write to the disk of CreateLogDisk until ReleaseLogDisk, which the caller must call before the host ends.
func (h *Host) StallLogDisk() error {
	err := withDirFD(h.logDir(), func(fd int) error {
		if err := checkLoopDevice(fd, h.logImage()); err != nil { // the request would freeze the file system of the machine
			return err
		}
		return unix.IoctlSetInt(fd, fiFreeze, 0)
	})
	if err != nil {
		return fmt.Errorf("lab: stall the log disk of %s: %w", h.Name(), err)
	}
	return nil
}

// ReleaseLogDisk undoes StallLogDisk. It does nothing if the disk is not stalled.
func (h *Host) ReleaseLogDisk() error {
	if err := hosts.ThawDisk(h.logDir()); err != nil && !errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("lab: release the log disk of %s: %w", h.Name(), err)
	}
	return nil
}

func (h *Host) logDir() string   { return filepath.Join(h.Dir(), "var-log", "skep") }
func (h *Host) logImage() string { return filepath.Join(h.Dir(), "log-disk.img") }
