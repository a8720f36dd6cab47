package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
)

// The content of an image is first copied to copyingDir in the volume. When the copy is complete and
// on the disk, the directory is renamed to copiedDir, and its entries are moved up. So after a crash
// the next call removes an incomplete copy, or moves the rest of a complete one.
const (
	copyingDir = ".skep-copying"
	copiedDir  = ".skep-copied"
)

// lostAndFound is the directory for lost files, which a new file system has.
const lostAndFound = "lost+found"

// Fill implements [exec.Volumes].
func (m *Manager) Fill(ctx context.Context, task id.ID, v exec.Volume, source string) error {
	name := nameOf(task, v)
	leave, err := m.locks.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer leave()
	data, err := os.OpenRoot(m.path(name, dataDir))
	if err == nil {
		before, failed := firstEntries(data, 2)
		if err = errors.Join(failed, fill(ctx, data, source), data.Close()); err == nil && len(before) == 0 {
			_ = m.recordImage(ctx, name) // without the record, the files count as written by the task
		}
	}
	if err != nil {
		return fmt.Errorf("volume %s: copy the image's content: %w", name, err)
	}
	return nil
}

// fill copies the content of source into data, unless data has content.
func fill(ctx context.Context, data *os.Root, source string) error {
	names, err := firstEntries(data, 3) // two are left without lostAndFound; a volume can have millions
	if err != nil {
		return err
	}
	if _, err := data.Lstat(copiedDir); err != nil {
		if len(names) > 1 || len(names) == 1 && names[0] != copyingDir {
			return nil
		}
		// PostgreSQL refuses a directory that has it, and fsck creates it again. It stays if it has files.
		_ = data.Remove(lostAndFound)
		if err := copyComplete(ctx, data, source); err != nil {
			return err
		}
	}
	return moveUp(data)
}

// copyComplete copies source to copiedDir.
func copyComplete(ctx context.Context, data *os.Root, source string) error {
	if err := data.RemoveAll(copyingDir); err != nil {
		return err
	}
	if err := data.Mkdir(copyingDir, 0o700); err != nil {
		return err
	}
	to, err := data.OpenRoot(copyingDir)
	if err != nil {
		return err
	}
	err = copyTree(ctx, to, source)
	if names, failed := entries(to); failed != nil || len(names) > 0 { // a database would wait for a needless sync
		err = errors.Join(err, failed, syncFileSystem(to))
	}
	if err := errors.Join(err, to.Close()); err != nil {
		return errors.Join(err, data.RemoveAll(copyingDir)) // it can be what fills the disk
	}
	if err := data.Rename(copyingDir, copiedDir); err != nil {
		return err
	}
	return durable.SyncDir(data)
}

// moveUp moves the content of copiedDir to its parent, which gets its owner and mode. An entry that a
// container has created in the meantime stays.
func moveUp(data *os.Root) error {
	copied, err := data.OpenRoot(copiedDir)
	if err != nil {
		return err
	}
	names, err := entries(copied)
	if err = errors.Join(err, copied.Close()); err != nil {
		return err
	}
	for _, name := range names {
		if _, err := data.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := data.Rename(filepath.Join(copiedDir, name), name); err != nil {
			return err
		}
	}
	info, err := data.Lstat(copiedDir)
	if err != nil {
		return err
	}
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		err = data.Chown(".", int(st.Uid), int(st.Gid))
	}
	if err := errors.Join(err, data.Chmod(".", info.Mode()), durable.SyncDir(data)); err != nil {
		return err
	}
	return data.RemoveAll(copiedDir)
}

// entries returns the names in a directory. It leaves out lostAndFound.
func entries(dir *os.Root) ([]string, error) { return firstEntries(dir, -1) }

// firstEntries does the same with at most n names.
func firstEntries(dir *os.Root, n int) ([]string, error) {
	d, err := dir.Open(".")
	if err != nil {
		return nil, err
	}
	names, err := d.Readdirnames(n)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == lostAndFound })
	return names, errors.Join(err, d.Close())
}

// syncFileSystem writes the file system of a directory to the disk.
func syncFileSystem(dir *os.Root) error {
	d, err := dir.Open(".")
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(d.Fd())), d.Close())
}
