package tarcopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// Extract is like [Tree.Extract], but needs source, and follows no link below the destination. On Windows it sets neither
// owners nor modes. It creates no links there, because they need a privilege and can lead to other machines.
func (p Portable) Extract(from io.Reader, to string, source *Source, owner bool) error {
	dir, name, err := portableTarget(*source, to)
	if err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // it is only a directory
	e := &portableExtractor{naming: naming{name, source.Name != "."}, root: root, owner: owner, warn: p.Warn}
	if err := eachEntry(from, source, e.extract); err != nil {
		return err
	}
	for _, h := range slices.Backward(e.dirs) {
		if err := e.setAttributes(h.Name, h); err != nil {
			return err
		}
	}
	return nil
}

// portableTarget returns the directory for a copy, and the name of the copy in it.
func portableTarget(s Source, to string) (dir, name string, err error) {
	clean := filepath.Clean(to)
	info, err := os.Stat(clean)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return filepath.Dir(clean), filepath.Base(clean), s.checkNew(to)
	case err != nil:
		return "", "", err
	case !info.IsDir() && !isSpecial(info) && s.mayReplace(to):
		clean, err = filepath.EvalSymlinks(clean)
		return filepath.Dir(clean), filepath.Base(clean), err
	}
	name, err = s.nameIn(to, info.IsDir())
	return clean, name, err
}

type portableExtractor struct {
	naming
	root  *os.Root
	owner bool
	warn  func(string)
	dirs  []*tar.Header // directories that were made, with their new names
}

func (e *portableExtractor) extract(h *tar.Header, content io.Reader) error {
	at := e.pathOf(h.Name)
	if at == "." {
		return nil // the destination itself
	}
	err := e.checkPath(at)
	switch {
	case err != nil:
	case h.Typeflag == tar.TypeDir:
		err = e.makeDir(at, h)
	case h.Typeflag == tar.TypeReg:
		err = e.writeFile(at, h, content)
	case h.Typeflag == tar.TypeSymlink:
		err = e.makeLink(at, h)
	default:
		err = errors.New("want a file, a directory or a symbolic link") // Archive writes nothing else
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", at, err)
	}
	return nil
}

// checkPath returns an error if a path can lead to another file than it names. The root alone is not enough, because it also
// contains the neighbours of the copy.
func (e *portableExtractor) checkPath(at string) error {
	if !filepath.IsLocal(at) || onWindows && slices.ContainsFunc(strings.Split(at, "/"), isInvalidOnWindows) {
		return errors.New("this system does not allow the name")
	}
	for dir := path.Dir(at); dir != "."; dir = path.Dir(dir) {
		info, err := e.root.Lstat(dir)
		if err != nil {
			return err
		}
		if !info.IsDir() {
			return fmt.Errorf("%s is not a directory, and a copy does not follow links in its destination", dir)
		}
	}
	return nil
}

// isInvalidOnWindows reports whether Windows refuses a name, splits it, or drops its end.
func isInvalidOnWindows(name string) bool {
	return strings.ContainsAny(name, `\:*?"<>|`) || strings.TrimRight(name, ". ") != name
}

func (e *portableExtractor) makeDir(at string, h *tar.Header) error {
	if info, err := e.root.Lstat(at); err == nil {
		if !info.IsDir() {
			return errors.New("it exists and is not a directory")
		}
		return nil
	}
	made := *h
	made.Name = at
	e.dirs = append(e.dirs, &made)
	return e.root.Mkdir(at, 0o700)
}

// writeFile writes a regular file. If it fails, an existing file has its old content, and a new one is gone.
func (e *portableExtractor) writeFile(at string, h *tar.Header, content io.Reader) error {
	old, err := e.root.Lstat(at)
	exists := err == nil
	if exists && old.IsDir() {
		return errIsDirectory
	}
	temporary := path.Join(path.Dir(at), temporaryName())
	f, err := e.root.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err = fill(f, content); err == nil && exists {
		err = f.Sync() // otherwise a power failure could leave neither of the two files
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = e.setAttributes(temporary, h)
	}
	if err == nil {
		err = e.root.Rename(temporary, at)
	}
	if err != nil {
		return errors.Join(err, e.root.Remove(temporary))
	}
	return nil
}

func (e *portableExtractor) makeLink(at string, h *tar.Header) error {
	switch {
	case onWindows && at == e.name:
		return errors.New("the source is a symbolic link: copy its file with --follow-link")
	case onWindows:
		e.warn(fmt.Sprintf("the symbolic link %q is not copied", at))
		return nil
	}
	if err := e.remove(at); err != nil {
		return err
	}
	if err := e.root.Symlink(h.Linkname, at); err != nil || !e.owner {
		return err
	}
	return e.root.Lchown(at, h.Uid, h.Gid)
}

// remove removes a name that is not a directory. It returns nil if there is none.
func (e *portableExtractor) remove(at string) error {
	switch info, err := e.root.Lstat(at); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.IsDir():
		return errIsDirectory
	}
	return e.root.Remove(at)
}

// setAttributes sets time, owner and mode. Without its owner, a program must not get the rights of this process.
func (e *portableExtractor) setAttributes(at string, h *tar.Header) error {
	if err := e.root.Chtimes(at, h.ModTime, h.ModTime); err != nil || onWindows {
		return err
	}
	mode := h.FileInfo().Mode()
	if !e.owner {
		mode &^= fs.ModeSetuid | fs.ModeSetgid
	} else if err := e.root.Lchown(at, h.Uid, h.Gid); err != nil {
		return err
	}
	return e.root.Chmod(at, mode)
}
