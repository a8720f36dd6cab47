package tarcopy

import (
	"errors"
	"fmt"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/idmap"
)

// A Tree is a directory below which it resolves all paths. The kernel does this in one step, so that
// a change of a link has no effect between a check and a use.
type Tree struct {
	// IDs translates the owners of files to those in archives, which are the ones that the container sees.
	IDs idmap.Map

	dir     *os.File // opened with O_PATH
	resolve uint64
}

// OpenRoot returns the tree of a root directory. Absolute links in it begin there, and ".." does not
// lead out of it.
func OpenRoot(dir string) (*Tree, error) {
	f, err := os.OpenFile(dir, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	return &Tree{dir: f, resolve: unix.RESOLVE_IN_ROOT}, nil
}

// Close releases the directory.
func (t *Tree) Close() error { return t.dir.Close() }

// maxRetries limits the attempts to resolve a path while a process renames directories.
const maxRetries = 100

// open opens a path. Without flags it only finds the file.
func (t *Tree) open(name string, flags int) (*os.File, error) {
	if name = strings.TrimLeft(name, "/"); name == "" {
		name = "."
	}
	how := unix.OpenHow{Flags: uint64(flags | unix.O_CLOEXEC), Resolve: t.resolve | unix.RESOLVE_NO_MAGICLINKS}
	for try := 1; ; try++ {
		fd, err := unix.Openat2(int(t.dir.Fd()), name, &how)
		switch {
		case err == nil:
			return os.NewFile(uintptr(fd), name), nil
		case errors.Is(err, unix.EXDEV):
			return nil, fmt.Errorf("%s: a link leads out of the directory", name)
		case errors.Is(err, unix.ELOOP) && t.resolve&unix.RESOLVE_NO_SYMLINKS != 0:
			return nil, fmt.Errorf("%s: a part of the path is a link, and a copy does not follow links in its destination", name)
		case errors.Is(err, unix.ENOSYS):
			return nil, errors.New("the kernel is too old: want Linux 5.6 or newer")
		case !errors.Is(err, unix.EAGAIN) && !errors.Is(err, unix.EINTR) || try == maxRetries:
			return nil, &os.PathError{Op: "open", Path: "/" + name, Err: err}
		}
	}
}

// find returns a file without opening its content. follow also resolves a link at the end of the path.
func (t *Tree) find(name string, follow bool) (*os.File, *unix.Stat_t, error) {
	flags := unix.O_PATH
	if !follow {
		flags |= unix.O_NOFOLLOW
	}
	f, err := t.open(name, flags)
	if err != nil {
		return nil, nil, err
	}
	s, err := stat(f)
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return f, s, nil
}

// Stat describes a file, or the file to which a link leads.
func (t *Tree) Stat(name string) (os.FileInfo, error) {
	f, err := t.open(name, unix.O_PATH)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Stat()
}

// OpenFile opens a regular file to read it, also if a link leads to it. It never blocks.
func (t *Tree) OpenFile(name string) (*os.File, error) {
	f, found, err := t.find(name, true)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if !isKind(found, unix.S_IFREG) {
		return nil, fmt.Errorf("%s is not a regular file", name)
	}
	return reopen(f, unix.O_RDONLY)
}

func stat(f *os.File) (*unix.Stat_t, error) {
	var s unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &s); err != nil {
		return nil, &os.PathError{Op: "stat", Path: f.Name(), Err: err}
	}
	return &s, nil
}

// reopen opens the content of a file that was found and is no device. It cannot open another file.
func reopen(f *os.File, flags int) (*os.File, error) {
	fd, err := unix.Open(fmt.Sprintf("/proc/self/fd/%d", f.Fd()), flags|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: f.Name(), Err: err}
	}
	return os.NewFile(uintptr(fd), f.Name()), nil
}

func isKind(s *unix.Stat_t, kind uint32) bool { return s.Mode&unix.S_IFMT == kind }

// target returns the directory for a copy, which exists, and the name of the copy in it. The name
// "." means that the contents go into the directory itself.
func (t *Tree) target(s Source, to string) (dir, name string, err error) {
	clean := path.Clean("/" + to)
	f, found, err := t.find(clean, true)
	if errors.Is(err, os.ErrNotExist) {
		return path.Dir(clean), path.Base(clean), s.checkNew(to)
	}
	if err != nil {
		return "", "", err
	}
	defer f.Close()
	if isKind(found, unix.S_IFREG) && s.mayReplace(to) {
		return t.followLinks(clean)
	}
	name, err = s.nameIn(to, isKind(found, unix.S_IFDIR))
	return clean, name, err
}

// maxLinks is the number of links that Linux follows in one path.
const maxLinks = 40

// followLinks returns the directory and the name of the file to which an absolute path leads. It does not clean the directory,
// because ".." after a link does not lead back.
func (t *Tree) followLinks(at string) (dir, name string, err error) {
	target := make([]byte, unix.PathMax)
	for range maxLinks + 1 {
		dir, name = path.Split(at)
		parent, err := t.open(dir, unix.O_PATH|unix.O_DIRECTORY)
		if err != nil {
			return "", "", err
		}
		n, err := unix.Readlinkat(int(parent.Fd()), name, target)
		_ = parent.Close()               // nothing was written to it
		if errors.Is(err, unix.EINVAL) { // it is not a link
			return dir, name, nil
		} else if err != nil {
			return "", "", &os.PathError{Op: "readlink", Path: at, Err: err}
		}
		if at = string(target[:n]); !path.IsAbs(at) {
			at = dir + at
		}
	}
	return "", "", &os.PathError{Op: "open", Path: at, Err: unix.ELOOP}
}
