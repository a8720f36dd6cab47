package tarcopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/idmap"
)

// Extract writes an archive to a path. source describes the archive of [Tree.Archive] and decides
// the names; another archive is refused. Without it, the archive goes into the directory to as it is. owner keeps the owners and
// all bits of the modes; otherwise new files belong to this process, or to the root of IDs. Attributes of directories that
// exist do not change.
func (t *Tree) Extract(from io.Reader, to string, source *Source, owner bool) error {
	// An id-mapped mount has no owner for the files of the host's root.
	return idmap.ThreadUser{Files: t.IDs.Root()}.Run(func() error { return t.extract(from, to, source, &extractor{owner: owner, ids: t.IDs}) })
}

func (t *Tree) extract(from io.Reader, to string, source *Source, e *extractor) error {
	dir := path.Clean("/" + to)
	if source != nil {
		var err error
		if dir, e.name, err = t.target(*source, to); err != nil {
			return err
		}
		e.hasFirst = source.Name != "."
	}
	base, err := t.open(dir, unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer base.Close()
	e.base = &Tree{dir: base, resolve: unix.RESOLVE_BENEATH}
	if dir == "/" {
		e.base.resolve = t.resolve // absolute links begin here, too
	}
	if e.name != "" && e.name != "." {
		// The copy is a name in base, and a link in it could lead to other files of base. An earlier
		// copy can have created that link.
		e.base.resolve |= unix.RESOLVE_NO_SYMLINKS
	}
	defer e.leave()
	if err := eachEntry(from, source, e.extract); err != nil {
		return err
	}
	return e.setTimes()
}

type extractor struct {
	base *Tree
	naming
	// scratch is true if nobody uses the destination before all of it is synced, so that a replaced file needs no care.
	scratch bool
	owner   bool
	ids     idmap.Map
	// all is true for [Tree.ExtractAll] and [Tree.ExtractLayer]: the copy also gets extended attributes and the times of links.
	all  bool
	dirs []*tar.Header // directories that were made, with their new names
	// dir is the directory of the last entry, or nil. It stays open, because the next entry is usually there too.
	dir *os.File
}

// isIn reports whether e.dir has the path at.
func (e *extractor) isIn(at string) bool { return e.dir != nil && e.dir.Name() == at }

// leave closes e.dir.
func (e *extractor) leave() {
	if e.dir != nil {
		_ = e.dir.Close() // nothing was written to it
		e.dir = nil
	}
}

func (e *extractor) extract(h *tar.Header, content io.Reader) (err error) {
	at := e.pathOf(h.Name)
	if at == "." {
		return nil // the destination itself
	}
	if err := e.mapOwner(h); err != nil {
		return fmt.Errorf("write %s: %w", at, err)
	}
	if !e.isIn(path.Dir(at)) {
		e.leave()
		if e.dir, err = e.openParent(path.Dir(at)); err != nil {
			return err
		}
	}
	fd, name := int(e.dir.Fd()), path.Base(at)
	switch h.Typeflag {
	case tar.TypeDir:
		err = e.makeDir(fd, name, at, h)
	case tar.TypeReg:
		err = e.writeFile(fd, name, h, content)
	case tar.TypeSymlink:
		err = e.symlink(fd, name, h)
	case tar.TypeLink:
		err = e.link(fd, name, e.pathOf(h.Linkname))
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", at, err)
	}
	return nil
}

// mapOwner replaces the owner of an entry by its ids on the host.
func (e *extractor) mapOwner(h *tar.Header) error {
	if !e.owner || e.ids == nil {
		return nil
	}
	uid, hasUser := e.ids.ToHost(uint32(h.Uid))
	gid, hasGroup := e.ids.ToHost(uint32(h.Gid))
	if !hasUser || !hasGroup || uint64(h.Uid|h.Gid) > math.MaxUint32 {
		return fmt.Errorf("the user namespace of the container does not map its owner %d:%d; copy it without --archive", h.Uid, h.Gid)
	}
	h.Uid, h.Gid = int(uid), int(gid)
	return nil
}

// openParent returns a directory and creates it if necessary, because an archive can lack it.
func (e *extractor) openParent(at string) (*os.File, error) {
	dir, err := e.base.open(at, unix.O_PATH|unix.O_DIRECTORY)
	if !errors.Is(err, os.ErrNotExist) || at == "." {
		return dir, err
	}
	parent, err := e.openParent(path.Dir(at))
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	if err := unix.Mkdirat(int(parent.Fd()), path.Base(at), 0o755); err != nil && !errors.Is(err, unix.EEXIST) {
		return nil, &os.PathError{Op: "mkdir", Path: at, Err: err}
	}
	return e.base.open(at, unix.O_PATH|unix.O_DIRECTORY)
}

func (e *extractor) makeDir(dir int, name, at string, h *tar.Header) error {
	err := unix.Mkdirat(dir, name, 0o700)
	if errors.Is(err, unix.EEXIST) {
		existing, err := e.base.open(at, unix.O_PATH|unix.O_DIRECTORY)
		if err != nil {
			return errors.New("it exists and is not a directory")
		}
		return existing.Close()
	}
	if err != nil {
		return err
	}
	made := *h
	made.Name = at
	e.dirs = append(e.dirs, &made)
	return nil
}

// writeFile writes a regular file. If it fails, an existing file has its old content, and a new one is gone.
func (e *extractor) writeFile(dir int, name string, h *tar.Header, content io.Reader) error {
	f, err := create(dir, name)
	if err == nil {
		return removeAfterError(dir, name, errors.Join(e.complete(f, h, content), f.Close()))
	} else if !errors.Is(err, unix.EEXIST) {
		return err
	}
	var old unix.Stat_t
	if err := unix.Fstatat(dir, name, &old, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	protectsOld, temporary := isKind(&old, unix.S_IFREG) && !e.scratch, temporaryName()
	if !protectsOld {
		f, err = create(dir, temporary)
	} else if f, err = createSuccessor(dir, name, temporary, &old); err != nil {
		return e.overwrite(dir, name, h, content)
	}
	if err != nil {
		return err
	}
	if err = e.complete(f, h, content); err == nil && protectsOld {
		err = f.Sync() // otherwise a power failure could leave neither of the two files
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = unix.Renameat(dir, temporary, dir, name)
	}
	if errors.Is(err, unix.EISDIR) {
		err = errIsDirectory
	}
	return removeAfterError(dir, temporary, err)
}

// createSuccessor creates the file temporary with the owner of the file name, to replace that file. It fails if name is mounted,
// or if this process may not write to the directory or give a file to that owner.
func createSuccessor(dir int, name, temporary string, old *unix.Stat_t) (*os.File, error) {
	if isMountPoint(dir, name) {
		return nil, unix.EBUSY
	}
	f, err := create(dir, temporary)
	if err != nil {
		return nil, err
	}
	if err := f.Chown(int(old.Uid), int(old.Gid)); err != nil {
		return nil, errors.Join(err, f.Close(), remove(dir, temporary))
	}
	return f, nil
}

// complete gives a new file the content and the attributes of an entry.
func (e *extractor) complete(f *os.File, h *tar.Header, content io.Reader) error {
	if err := fill(f, content); err != nil {
		return err
	}
	return e.setAttributes(f, h)
}

// create creates a file that only its owner can open.
func create(dir int, name string) (*os.File, error) {
	fd, err := unix.Openat(dir, name, unix.O_RDWR|unix.O_CREAT|unix.O_EXCL|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

// removeAfterError removes a file unless err is nil.
func removeAfterError(dir int, name string, err error) error {
	if err == nil {
		return nil
	}
	return errors.Join(err, remove(dir, name))
}

// remove removes a name that is not a directory. It returns nil if there is none.
func remove(dir int, name string) error {
	err := unix.Unlinkat(dir, name, 0)
	switch {
	case errors.Is(err, unix.ENOENT):
		return nil
	case errors.Is(err, unix.EISDIR):
		return errIsDirectory
	}
	return err
}

func (e *extractor) symlink(dir int, name string, h *tar.Header) error {
	if err := remove(dir, name); err != nil {
		return err
	}
	if err := unix.Symlinkat(h.Linkname, dir, name); err != nil {
		return err
	}
	if err := e.setOwner(dir, name, h); err != nil || !e.all {
		return err
	}
	return unix.UtimesNanoAt(dir, name, new(timesOf(h))[:], unix.AT_SYMLINK_NOFOLLOW)
}

// link gives another name to a file that the archive contains.
func (e *extractor) link(dir int, name, to string) error {
	f, s, err := e.base.find(to, false)
	if err != nil {
		return err
	}
	defer f.Close()
	if !isKind(s, unix.S_IFREG) {
		return errors.New("a hard link must lead to a regular file")
	}
	if err := remove(dir, name); err != nil {
		return err
	}
	return unix.Linkat(unix.AT_FDCWD, fmt.Sprintf("/proc/self/fd/%d", f.Fd()), dir, name, unix.AT_SYMLINK_FOLLOW)
}

// mode returns the permissions of a new file. Without its owner, a program must not get the rights of
// this process.
func (e *extractor) mode(h *tar.Header) uint32 {
	if e.owner {
		return uint32(h.Mode) & 0o7777
	}
	return uint32(h.Mode) & 0o1777
}

// setAttributes sets owner, extended attributes, mode and time. A change of the owner clears some bits of
// the mode, and capabilities.
func (e *extractor) setAttributes(f *os.File, h *tar.Header) error {
	var err error
	if e.owner {
		err = f.Chown(h.Uid, h.Gid)
	}
	if e.all {
		err = errors.Join(err, setExtended(f, h))
	}
	return errors.Join(err, unix.Fchmod(int(f.Fd()), e.mode(h)), futimens(f, timesOf(h)))
}

// timesOf returns the times of the last access and of the last change of an entry.
func timesOf(h *tar.Header) [2]unix.Timespec {
	accessed := h.ModTime
	if h.AccessTime.After(accessed) {
		accessed = h.AccessTime
	}
	return [2]unix.Timespec{unix.NsecToTimespec(accessed.UnixNano()), unix.NsecToTimespec(h.ModTime.UnixNano())}
}

// futimens sets the times of an open file. Package unix does that only through a path in /proc, which is slower.
func futimens(f *os.File, times [2]unix.Timespec) error {
	if _, _, errno := unix.Syscall6(unix.SYS_UTIMENSAT, f.Fd(), 0, uintptr(unsafe.Pointer(&times)), 0, 0, 0); errno != 0 { //nolint:gosec // the kernel only reads it
		return errno
	}
	return nil
}

func (e *extractor) setOwner(dir int, name string, h *tar.Header) error {
	if !e.owner {
		return nil
	}
	return unix.Fchownat(dir, name, h.Uid, h.Gid, unix.AT_SYMLINK_NOFOLLOW)
}

// setTimes sets the attributes of new directories, which the files in them would change or forbid.
func (e *extractor) setTimes() error {
	for i := len(e.dirs) - 1; i >= 0; i-- {
		h := e.dirs[i]
		dir, err := e.base.open(h.Name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW)
		if err != nil {
			return err
		}
		err = e.setAttributes(dir, h)
		if err := errors.Join(err, dir.Close()); err != nil {
			return fmt.Errorf("write %s: %w", h.Name, err)
		}
	}
	return nil
}
