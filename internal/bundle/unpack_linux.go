package bundle

import (
	"archive/zip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/installdir"
)

// Unpack returns the directory with the runtime of a program, below the first of parents from which programs can run. It
// writes the directory unless that exists. It returns [ErrNone] for a program without a runtime.
func Unpack(program string, parents []string) (string, error) {
	archive, id, err := open(program)
	if err != nil {
		return "", err
	}
	defer archive.Close() //nolint:errcheck // only read
	var errs []error
	for _, parent := range parents {
		if err := prepare(parent); err != nil {
			errs = append(errs, err)
			continue
		}
		dir := filepath.Join(parent, id)
		if err := withLock(parent, func() error { return unpack(archive.File, dir) }); err != nil {
			return "", fmt.Errorf("unpack the container runtime into %s: %w", parent, err)
		}
		return dir, nil
	}
	return "", fmt.Errorf("unpack the container runtime: %w", errors.Join(errs...))
}

// Locate returns the directory that [Unpack] would return, which need not exist. It writes nothing.
func Locate(program string, parents []string) (string, error) {
	archive, id, err := open(program)
	if err != nil {
		return "", err
	}
	_ = archive.Close() // only read
	var errs []error
	for _, parent := range parents {
		nearest := installdir.Nearest(parent)
		err := checkExecutable(nearest)
		if err == nil && nearest != parent && installdir.IsReadOnly(nearest) {
			err = fmt.Errorf("%s is read-only", nearest)
		}
		if err == nil {
			return filepath.Join(parent, id), nil
		}
		errs = append(errs, err)
	}
	return "", errors.Join(errs...)
}

// open returns the archive in a program, and the id of its runtime. The caller closes the archive.
func open(program string) (archive *zip.ReadCloser, id string, err error) {
	archive, err = zip.OpenReader(program)
	if errors.Is(err, zip.ErrFormat) {
		return nil, "", ErrNone
	}
	if err != nil {
		return nil, "", fmt.Errorf("unpack the container runtime: %w", err)
	}
	match := comment().FindStringSubmatch(archive.Comment)
	if match == nil {
		_ = archive.Close() // only read
		return nil, "", ErrNone
	}
	return archive, match[1], nil
}

// prepare creates a directory, and returns an error if no program can run from it.
func prepare(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return checkExecutable(dir)
}

// checkExecutable returns an error if no program can run from a directory.
func checkExecutable(dir string) error {
	var mount unix.Statfs_t
	if err := unix.Statfs(dir, &mount); err != nil {
		return fmt.Errorf("%s: %w", dir, err)
	}
	if mount.Flags&unix.ST_NOEXEC != 0 {
		return fmt.Errorf("%s is mounted with noexec", dir)
	}
	return nil
}

// withLock runs f while no other process changes a directory. "ctl install" unpacks while the former daemon runs.
func withLock(dir string, f func() error) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close() // ends the lock
	if err := unix.Flock(int(d.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock %s: %w", dir, err)
	}
	return f()
}

// partial is the name of a directory while it is written or removed.
const partial = "partial"

func unpack(files []*zip.File, dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	next := filepath.Join(filepath.Dir(dir), partial)
	err := errors.Join(os.RemoveAll(next), os.Mkdir(next, 0o700))
	for _, f := range files {
		if err == nil {
			err = unpackFile(f, filepath.Join(next, filepath.Base(f.Name)))
		}
	}
	if err == nil {
		err = syncDir(next)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(next))
	}
	return os.Rename(next, dir)
}

func unpackFile(f *zip.File, path string) error {
	r, err := f.Open()
	if err != nil {
		return fmt.Errorf("%s: %w", f.Name, err)
	}
	defer r.Close()
	w, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o700) //nolint:gosec // a program
	if err != nil {
		return err
	}
	_, err = io.Copy(w, r) //nolint:gosec // the archive is a part of this program; the reader checks its sizes and checksums
	if err := errors.Join(err, w.Sync(), w.Close()); err != nil {
		return fmt.Errorf("%s: %w", f.Name, err)
	}
	return nil
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// RemoveUnused removes the runtimes below parents from which no process runs, except the directory keep.
func RemoveUnused(parents []string, keep string) error {
	var errs []error
	for _, parent := range parents {
		err := withLock(parent, func() error { return removeUnused(parent, keep) })
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, fmt.Errorf("remove former container runtimes from %s: %w", parent, err))
		}
	}
	return errors.Join(errs...)
}

func removeUnused(parent, keep string) error {
	used, err := usedBelow(parent)
	if err != nil {
		return err
	}
	removed := filepath.Join(parent, partial)
	if err := os.RemoveAll(removed); err != nil {
		return err
	}
	entries, err := os.ReadDir(parent)
	for _, e := range entries {
		if dir := filepath.Join(parent, e.Name()); err == nil && validID().MatchString(e.Name()) && dir != keep && !used[e.Name()] {
			err = errors.Join(os.Rename(dir, removed), os.RemoveAll(removed))
		}
	}
	return err
}

// usedBelow returns the names of the directories in parent from which a process runs.
func usedBelow(parent string) (map[string]bool, error) {
	parent, err := filepath.EvalSymlinks(parent) // as the kernel shows programs
	if err != nil {
		return nil, err
	}
	links, err := filepath.Glob("/proc/[0-9]*/exe")
	used := map[string]bool{}
	for _, link := range links {
		program, _ := os.Readlink(link) // fails for a thread of the kernel, and for a process that has ended
		if rest, below := strings.CutPrefix(program, parent+"/"); below {
			used[filepath.Dir(rest)] = true
		}
	}
	return used, err
}
