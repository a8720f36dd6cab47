package guard

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/skep-project/skep/internal/id"
)

// The files that the container sees in the directory [exec.GuardFiles].
const (
	// fenceFile has the creation index of the task, which is greater in each successor.
	fenceFile = "fence"
	// processFile has the process id of the program, because the program is not process 1.
	processFile = "pid"
	// untilFile has the end of the lease in seconds, as they count in /proc/uptime. The lease can be longer.
	untilFile = "lease-until"
)

// Files implements [exec.Guards].
func (m *Manager) Files(task id.ID) string { return filepath.Join(m.taskDir(task), "files") }

// createFiles creates the directory of a guard, with the files for its container.
func (m *Manager) createFiles(task id.ID, createdIndex uint64, stop time.Duration) error {
	if err := os.MkdirAll(m.taskDir(task), 0o700); err != nil {
		return err
	}
	files := m.Files(task)
	// Every user of the container must be able to read the files.
	return errors.Join(os.Mkdir(files, 0o755),
		m.show(task, fenceFile, strconv.FormatUint(createdIndex, 10)), m.showLease(task, stop))
}

func (m *Manager) showLease(task id.ID, stop time.Duration) error {
	return m.show(task, untilFile, fmt.Sprintf("%d.%02d", stop/time.Second, stop%time.Second/(10*time.Millisecond)))
}

// show replaces a file of the container, which never sees an incomplete one.
func (m *Manager) show(task id.ID, name, line string) error {
	f, err := os.CreateTemp(m.taskDir(task), name+".")
	if err != nil {
		return err
	}
	_, err = f.WriteString(line + "\n")
	err = errors.Join(err, f.Chmod(0o444), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), filepath.Join(m.Files(task), name))
	}
	if err != nil {
		err = errors.Join(err, os.Remove(f.Name()))
	}
	return err
}
