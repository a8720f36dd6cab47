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
)

// Unpack returns the directory with the runtime of a program, below the first of parents from which programs can run. It
// writes the directory unless that exists. It returns [ErrNone] for a program without a runtime.
func Unpack(program string, parents []string) (string, error) {
	archive, err := zip.OpenReader(program)
	if errors.Is(err, zip.ErrFormat) {
		return "", ErrNone
	}
	if err != nil {
		return "", fmt.Errorf("unpack the container runtime: %w", err)
	}
	defer archive.Close() //nolint:errcheck // only read
	id := comment.FindStringSubmatch(archive.Comment)
	if id == nil {
		return "", ErrNone
	}
	var errs []error
	for _, parent := range parents {
		if err := prepare(parent); err != nil {
			errs = append(errs, err)
			continue
		}
		dir := filepath.Join(parent, id[1])
		if err := withLock(parent, func() error { return unpack(archive.File, dir) }); err != nil {
			return "", fmt.Errorf("unpack the container runtime into %s: %w", parent, err)
		}
		return dir, nil
	}
	return "", fmt.Errorf("unpack the container runtime: %w", errors.Join(errs...))
}

// prepare creates a directory, and returns an error if no program can run from it.
func prepare(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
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
		if dir := filepath.Join(parent, e.Name()); err == nil && validID.MatchString(e.Name()) && dir != keep && !used[e.Name()] {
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
