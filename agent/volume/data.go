package volume

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/skep-project/skep/internal/id"
)

// An operator can mount a disk at the data of a pinned volume. Without the disk, the directory still exists, and so
// does the record. A file in the data cannot mark it, because some databases need an empty directory. So the record
// stores the state of the directory when a task gets it, and when its container ends.

// recordTimeout limits how long the end of a task waits for the lock of a volume, which a move can have for hours.
const recordTimeout = 2 * time.Second

// A dataState describes the directory with the data of a volume.
type dataState struct {
	// Mounted is true if the directory is a mount point.
	Mounted bool `json:"mounted,omitempty"`
	// Filled is true if the directory has content.
	Filled bool `json:"filled,omitempty"`
}

// after returns the state to store if a task has the directory in the state now. An empty directory counts as
// emptied by the task only if no disk was mounted or unmounted meanwhile.
func (s dataState) after(now dataState) dataState {
	if now.Filled || !s.Filled || now.Mounted == s.Mounted {
		return dataState{Mounted: s.Mounted || now.Mounted, Filled: now.Filled}
	}
	return s
}

// guardsData reports whether the record stores the state of the data. A file system from the options of the driver
// is mounted for each task, and can be empty then.
func (r record) guardsData() bool { return r.ID != "" && r.Options["device"] == "" }

// stateOf returns the state of the data of a volume. The error wraps fs.ErrNotExist if the directory is missing.
func (m *Manager) stateOf(name string) (s dataState, err error) {
	dir, err := os.Open(m.path(name, dataDir))
	if err != nil {
		return s, err
	}
	defer dir.Close() // it was only read
	names, err := dir.Readdirnames(2)
	if err != nil && !errors.Is(err, io.EOF) {
		return s, err
	}
	s.Filled = slices.ContainsFunc(names, func(name string) bool { return name != lostAndFound })
	s.Mounted, err = mountinfo.Mounted(dir.Name())
	return s, err
}

// isUnused reports whether no task has had a volume, and no operator has copied files into it or mounted a disk there.
func (m *Manager) isUnused(name string, r record) bool {
	if !r.Unused || r.Options["device"] != "" {
		return r.Unused
	}
	now, err := m.stateOf(name)
	return err == nil && now == dataState{}
}

// mountIn returns a mount point in the directory dir or below it, or "".
func mountIn(dir string) (string, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return "", err
	}
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	if len(mounts) == 0 {
		return "", err
	}
	return mounts[len(mounts)-1].Mountpoint, nil
}

// dataFault returns why the directory of a volume does not have the data that tasks had, or "".
func (m *Manager) dataFault(name string, r record) (string, error) {
	if !r.guardsData() {
		return "", nil
	}
	path := m.path(name, dataDir)
	switch now, err := m.stateOf(name); {
	case errors.Is(err, fs.ErrNotExist):
		return path + " does not exist", nil
	case err != nil:
		return "", err
	case r.Mounted && !now.Mounted:
		return path + " is not a mount point any more", nil
	case r.Filled && !now.Filled:
		if runs, err := m.runsWith(name); err != nil || runs { // that container may have emptied it
			return "", err
		}
		return path + " is empty, but had files when its last task ended", nil
	}
	return "", nil
}

// checkData returns an error if a volume has older data, or has lost its data. Pinned leaves out a lost one until the data is back.
func (m *Manager) checkData(name string, r record) error {
	fault, err := m.dataFault(name, r)
	if fault == "" {
		return cmp.Or(err, m.checkGeneration(name, r))
	}
	m.lost.Store(name, true)
	return m.missing(name, fault)
}

// staysLost reports whether checkData has refused a volume, and would do so again. It reads no other volume,
// because a disk that hangs would delay the description of the node.
func (m *Manager) staysLost(name string, r record) bool {
	if _, lost := m.lost.Load(name); !lost {
		return false
	}
	if fault, err := m.dataFault(name, r); fault != "" || err != nil {
		return true
	}
	m.lost.Delete(name)
	return false
}

// withState returns the record of a volume that a task has, with the present state of the data. changed is true if
// the stored record has another one.
func (m *Manager) withState(name string) (r record, changed bool, err error) {
	if r, err = m.read(name); err != nil || !r.guardsData() {
		return r, false, err
	}
	now, err := m.stateOf(name)
	if errors.Is(err, fs.ErrNotExist) { // the next task gets the error
		return r, false, nil
	}
	old := r.dataState
	r.dataState = old.after(now)
	return r, err == nil && r.dataState != old, err
}

// storeState stores the state of the data of a volume that a task has. The caller holds the lock of the volume.
func (m *Manager) storeState(name string) error {
	r, changed, err := m.withState(name)
	if !changed {
		return err
	}
	return m.write(name, r)
}

// recordEnd stores the state in which a task has left the data of a pinned volume. It does so once, because later
// changes are not those of the task.
func (m *Manager) recordEnd(ctx context.Context, name string, task id.ID) error {
	file, err := os.OpenFile(m.path(name, tasksDir, task.String()), os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	info, err := file.Stat()
	if err == nil && info.Size() == 0 {
		m.markUse(name)
		if err = m.storeChangedState(ctx, name); err == nil {
			_, err = file.WriteString(endedTask)
		}
	}
	return errors.Join(err, file.Close())
}

// storeChangedState is storeState for a caller without the lock. It takes the lock only if the state has changed.
func (m *Manager) storeChangedState(ctx context.Context, name string) error {
	if _, changed, err := m.withState(name); !changed {
		return err
	}
	ctx, stop := context.WithTimeout(ctx, recordTimeout)
	defer stop()
	leave, err := m.locks.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer leave()
	return m.storeState(name)
}
