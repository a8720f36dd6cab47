//go:build unix

package durable

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// Create returns an empty file in dir for writing. Only the owner can read a new one. The caller syncs it.
func Create(dir *os.Root, name string) (*os.File, error) {
	return dir.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
}

// CreateNew is like [Create] for a path. If that exists, the error wraps fs.ErrExist.
func CreateNew(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
}

// SyncDir makes the entries of dir durable, but not those of its subfolders.
func SyncDir(dir *os.Root) error {
	d, err := dir.Open(".")
	if err != nil {
		return fmt.Errorf("sync directory %s: %w", dir.Name(), err)
	}
	if err := errors.Join(d.Sync(), d.Close()); err != nil {
		return fmt.Errorf("sync directory %s: %w", dir.Name(), err)
	}
	return nil
}

// FreeBytes returns how many bytes the daemon can still write to the disk that contains
// dir.
func FreeBytes(dir *os.Root) (uint64, error) {
	d, err := dir.Open(".")
	if err != nil {
		return 0, fmt.Errorf("free space of %s: %w", dir.Name(), err)
	}
	var st unix.Statfs_t
	serr := unix.Fstatfs(int(d.Fd()), &st)
	if err := errors.Join(serr, d.Close()); err != nil {
		return 0, fmt.Errorf("free space of %s: %w", dir.Name(), err)
	}
	return st.Bavail * uint64(st.Bsize), nil //nolint:gosec // a block size is positive
}

// errLocked is the error of tryLock if another process holds the lock.
const errLocked = unix.EWOULDBLOCK

func tryLock(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) }

func unlock(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_UN) }
