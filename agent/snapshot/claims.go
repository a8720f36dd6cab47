package snapshot

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
)

// Claims is a directory that records the snapshots of each task. A reboot must empty it: snapshots are not synced, so a power
// failure can damage them. A snapshot without a claim never gets one again, and may be deleted.
type Claims string

const reportFile = "report.json"

func (c Claims) path(task id.ID, name string) string {
	return filepath.Join(string(c), task.String(), name)
}

// Create claims and creates an empty directory in parent, for the mount of a task with an index.
func (c Claims) Create(task id.ID, mount int, parent string) (dir string, err error) {
	dir = filepath.Join(parent, id.New().String())
	if err := os.MkdirAll(c.path(task, ""), 0o700); err != nil {
		return "", err
	}
	if err := os.Symlink(dir, c.path(task, strconv.Itoa(mount))); err != nil {
		return "", err
	}
	return dir, os.MkdirAll(dir, 0o700)
}

// Dir returns the result of Create.
func (c Claims) Dir(task id.ID, mount int) (string, error) {
	return os.Readlink(c.path(task, strconv.Itoa(mount)))
}

// Complete records that all snapshots of a task are finished.
func (c Claims) Complete(task id.ID, report volumespec.SnapshotReport) error {
	data, err := json.Marshal(report)
	if err := errors.Join(err, os.MkdirAll(c.path(task, ""), 0o700)); err != nil {
		return err
	}
	return os.WriteFile(c.path(task, reportFile), data, 0o600)
}

// Report returns the argument of Complete, or false if the snapshots are not finished.
func (c Claims) Report(task id.ID) (report volumespec.SnapshotReport, ok bool) {
	data, err := os.ReadFile(c.path(task, reportFile))
	ok = err == nil && json.Unmarshal(data, &report) == nil
	return report, ok
}

// Has reports whether a task may have claims.
func (c Claims) Has(task id.ID) bool {
	_, err := os.Lstat(c.path(task, ""))
	return !errors.Is(err, fs.ErrNotExist)
}

// Release ends the claims of a task.
func (c Claims) Release(task id.ID) error { return os.RemoveAll(c.path(task, "")) }

// All returns the task of each claimed directory.
func (c Claims) All() (map[string]id.ID, error) {
	all := make(map[string]id.ID)
	err := filepath.WalkDir(string(c), func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type() == fs.ModeSymlink {
			var dir string
			if dir, err = os.Readlink(path); err == nil {
				all[dir], err = id.Parse(filepath.Base(filepath.Dir(path)))
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // released meanwhile
			return nil
		}
		return err
	})
	return all, err
}

// Sweep deletes the snapshots in parent that have no claim.
func (c Claims) Sweep(parent string) error {
	found, err := os.ReadDir(parent) // first, because a claim is older than its directory
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if len(found) == 0 {
		return err
	}
	all, err := c.All()
	if err != nil {
		return err
	}
	claimed := make(map[string]bool)
	for dir := range all {
		claimed[filepath.Base(dir)] = true // the volume can have another name by now
	}
	for _, e := range found {
		if _, foreign := id.Parse(e.Name()); foreign == nil && !claimed[e.Name()] {
			err = errors.Join(err, os.RemoveAll(filepath.Join(parent, e.Name())))
		}
	}
	return err
}
