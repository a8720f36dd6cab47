package logs

import (
	"errors"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
)

// A logFile is the newest file of a task's log.
type logFile struct {
	path     string
	owner    string // directory that is removed before the log; empty if there is none
	maxFiles int
	group    int // of the files; -1 for the writer's
	file     *os.File
}

// open opens the file, or creates it, and returns its size.
func (f *logFile) open() (size int64, err error) {
	if f.file == nil {
		if f.file, err = f.create(); err != nil {
			f.file = nil
			return 0, err
		}
		if err := f.check(); err != nil {
			f.close()
			return 0, err
		}
	}
	info, err := f.file.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// create opens the file for appending. It also creates the directory of the logs, which an administrator can delete.
func (f *logFile) create() (*os.File, error) {
	const flags, mode = os.O_WRONLY | os.O_CREATE | os.O_APPEND, 0o640
	file, err := os.OpenFile(f.path, flags, mode) //nolint:gosec // for the group of log readers
	if !errors.Is(err, fs.ErrNotExist) {
		return file, err
	}
	if err := createDir(filepath.Dir(f.path), f.group); err != nil {
		return nil, err
	}
	return os.OpenFile(f.path, flags, mode) //nolint:gosec // for the group of log readers
}

// errRemoved means that the agent has removed the task with its log.
var errRemoved = errors.New("the task has been removed")

// check sets the group of a new file. The agent may have removed the task with its log just before;
// then check removes the file again. A file with lines stays, because the owner is also gone if the
// container has ended while the disk hung.
func (f *logFile) check() error {
	if _, err := os.Stat(f.owner); f.owner == "" || !errors.Is(err, fs.ErrNotExist) {
		return ignoreForbidden(f.file.Chown(-1, f.group))
	}
	if info, err := f.file.Stat(); err != nil || info.Size() > 0 {
		return errors.Join(errRemoved, err)
	}
	return errors.Join(errRemoved, os.Remove(f.path))
}

// append appends text, or nothing if it returns an error. size is that of the file without a part of
// text that is there already.
func (f *logFile) append(text []byte, size int64) error {
	if len(text) == 0 {
		return nil
	}
	now, err := f.open()
	if err != nil {
		return err
	}
	n, err := f.file.Write(text)
	if err != nil && n > 0 {
		err = errors.Join(err, f.file.Truncate(min(size, now))) // an administrator may have emptied it
	}
	return err
}

// rotate renames the files of the log, so that the next append creates a new one. It removes the
// oldest. A log of one file becomes empty.
func (f *logFile) rotate() error {
	f.close()
	if f.maxFiles == 1 {
		return ignoreMissing(os.Remove(f.path))
	}
	for n := f.maxFiles - 1; n > 0; n-- {
		if err := ignoreMissing(os.Rename(rotated(f.path, n-1), rotated(f.path, n))); err != nil {
			return err
		}
	}
	return nil
}

func (f *logFile) close() {
	if f.file != nil {
		_ = f.file.Close() // all writes have returned their errors
		f.file = nil
	}
}

// rotated returns the path of a log's file: 0 is the newest.
func rotated(path string, n int) string {
	if n == 0 {
		return path
	}
	return path + "." + strconv.Itoa(n)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// logGroup returns the group whose members can read the logs: adm, as for other logs on Debian. It
// returns -1 if the host has none.
func logGroup() int {
	adm, err := user.LookupGroup("adm")
	if err != nil {
		return -1
	}
	group, err := strconv.Atoi(adm.Gid)
	if err != nil {
		return -1
	}
	return group
}

// createDir creates the directory of the logs for a group.
func createDir(dir string, group int) error {
	if err := os.MkdirAll(dir, 0o750); err != nil { //nolint:gosec // for the group of log readers
		return err
	}
	return ignoreForbidden(os.Chown(dir, -1, group))
}

// ignoreForbidden returns the error of a change of the group, except that it is forbidden: only root
// can give files to any group.
func ignoreForbidden(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return nil
	}
	return err
}
