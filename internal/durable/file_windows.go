package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/windows"
)

// Create returns an empty file in dir for writing. Only the owner can read a new one. The caller syncs it.
func Create(dir *os.Root, name string) (*os.File, error) {
	// An existing file would keep its access list. Remove also refuses a name outside of dir.
	if err := dir.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return CreateNew(filepath.Join(dir.Name(), name))
}

// CreateNew is like [Create] for a path. If that exists, the error wraps fs.ErrExist.
func CreateNew(path string) (*os.File, error) {
	h, err := createPrivate(path)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(h), path), nil
}

// createPrivate creates a file whose access list has only this user, and inherits nothing from the directory.
func createPrivate(path string) (windows.Handle, error) {
	name, err := windows.UTF16PtrFromString(path)
	if err != nil {
		return 0, err
	}
	token, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return 0, err
	}
	descriptor, err := windows.SecurityDescriptorFromString(fmt.Sprintf("O:%[1]sD:P(A;;FA;;;%[1]s)", token.User.Sid))
	if err != nil {
		return 0, err
	}
	attributes := windows.SecurityAttributes{SecurityDescriptor: descriptor}
	attributes.Length = uint32(unsafe.Sizeof(attributes))
	const share = windows.FILE_SHARE_READ | windows.FILE_SHARE_DELETE // so that the open file can be renamed
	return windows.CreateFile(name, windows.GENERIC_WRITE, share, &attributes, windows.CREATE_NEW, windows.FILE_FLAG_OPEN_REPARSE_POINT, 0)
}

// SyncDir does nothing, because Windows refuses to flush a directory that is open for reading.
func SyncDir(*os.Root) error { return nil }

// errLocked is the error of tryLock if another process holds the lock.
const errLocked = windows.ERROR_LOCK_VIOLATION

// lockedByte returns a position far behind the process id, because other processes cannot read a locked byte.
func lockedByte() *windows.Overlapped { return &windows.Overlapped{Offset: 1 << 30} }

func tryLock(f *os.File) error {
	return windows.LockFileEx(windows.Handle(f.Fd()), windows.LOCKFILE_EXCLUSIVE_LOCK|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, lockedByte())
}

func unlock(f *os.File) error {
	return windows.UnlockFileEx(windows.Handle(f.Fd()), 0, 1, 0, lockedByte())
}
