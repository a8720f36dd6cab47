// Package durable writes small files atomically. After a crash a file has either its old
// or its new content.
//
// Only the owner can read the files, also on Windows, which has no modes. Other packages
// write the large and growing files (the raft log, snapshots, the journal).
//
// Invariant: when a function returns nil, its effect survives a power failure. On Windows, such a failure
// can undo the last write or removal.
package durable

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
)

// tempSuffix marks the temporary file of a write. After a crash the next write overwrites it.
const tempSuffix = ".new"

// WriteFile atomically replaces the file name in dir. Only the owner can read the file.
// The caller must not write the same name concurrently.
func WriteFile(dir *os.Root, name string, data []byte) error {
	tmp := name + tempSuffix
	f, err := Create(dir, tmp)
	if err != nil {
		return fmt.Errorf("replace %s: %w", name, err)
	}
	_, werr := f.Write(data)
	if err := errors.Join(werr, f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("replace %s: %w", name, errors.Join(err, dir.Remove(tmp)))
	}
	if err := dir.Rename(tmp, name); err != nil {
		return fmt.Errorf("replace %s: %w", name, err)
	}
	return SyncDir(dir) // makes the rename durable
}

// ReadFile returns the content of name. The error for a missing file wraps
// fs.ErrNotExist.
func ReadFile(dir *os.Root, name string) ([]byte, error) {
	data, err := dir.ReadFile(name)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return data, nil
}

// Remove durably removes name. It returns nil if the file does not exist.
func Remove(dir *os.Root, name string) error {
	if err := dir.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove %s: %w", name, err)
	}
	return SyncDir(dir)
}

// Lock locks the file name in dir until the caller closes the result or the process ends.
// If another process holds the lock, the error names it.
func Lock(dir *os.Root, name string) (io.Closer, error) {
	f, err := dir.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock %s: %w", name, err)
	}
	if err := tryLock(f); err != nil {
		if errors.Is(err, errLocked) {
			err = fmt.Errorf("held by %s, which must stop first", holder(f))
		}
		return nil, errors.Join(fmt.Errorf("lock %s in %s: %w", name, dir.Name(), err), f.Close())
	}
	if err := writePID(f); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", name, err), f.Close())
	}
	return lockedFile{f}, nil
}

// A lockedFile is the file of a lock.
type lockedFile struct{ *os.File }

// Close releases the lock. It does not rely on the end of the file's last descriptor: a process that starts
// at this moment has a copy until it executes its program.
func (l lockedFile) Close() error {
	return errors.Join(unlock(l.File), l.File.Close())
}

func writePID(f *os.File) error {
	if err := f.Truncate(0); err != nil {
		return err
	}
	_, err := f.WriteAt(fmt.Appendf(nil, "%d\n", os.Getpid()), 0)
	return err
}

// holder describes the process that wrote the lock file.
func holder(f io.Reader) string {
	var pid int
	if _, err := fmt.Fscan(f, &pid); err != nil {
		return "another process"
	}
	return fmt.Sprintf("process %d", pid)
}
