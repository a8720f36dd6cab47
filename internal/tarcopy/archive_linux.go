package tarcopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/idmap"
)

// kernelFiles are the file systems whose files have no real size. A copy of / leaves them out.
var kernelFiles = []int64{unix.PROC_SUPER_MAGIC, unix.SYSFS_MAGIC, unix.CGROUP_SUPER_MAGIC, unix.CGROUP2_SUPER_MAGIC, unix.DEVPTS_SUPER_MAGIC, unix.DEBUGFS_MAGIC, unix.TRACEFS_MAGIC}

// Archive writes a tar archive of a file or directory. begin gets its description before the first
// byte. follow resolves a link at the end of the path.
func (t *Tree) Archive(to io.Writer, name string, follow bool, begin func(Source) error) error {
	f, found, err := t.find(path.Clean("/"+name), follow || namesDirectory(name))
	if err != nil {
		return err
	}
	defer f.Close()
	directory := isKind(found, unix.S_IFDIR)
	switch {
	case !directory && namesDirectory(name):
		return fmt.Errorf("%s is not a directory", name)
	case !directory && !isKind(found, unix.S_IFREG) && !isKind(found, unix.S_IFLNK):
		return fmt.Errorf("%s is a device, a pipe or a socket", name)
	case ofKernel(f):
		return fmt.Errorf("%s is not a stored file: the kernel makes its content", name)
	}
	source := SourceOf(name, directory)
	if err := begin(source); err != nil {
		return err
	}
	return writeArchive(to, func(w *tar.Writer) error { return (&archiver{Writer: w, ids: t.IDs}).add(f, source.Name) })
}

// An archiver adds files to an archive.
type archiver struct {
	*tar.Writer
	ids idmap.Map
	// links has the first name of each file with several names. It is nil if each name gets its own copy,
	// and attributes and special files are left out.
	links map[inode]string
}

type inode struct{ device, number uint64 }

func ofKernel(f *os.File) bool {
	var fs unix.Statfs_t
	return unix.Fstatfs(int(f.Fd()), &fs) == nil && slices.Contains(kernelFiles, int64(fs.Type))
}

// add adds a file that was found, with everything below it.
func (a *archiver) add(f *os.File, name string) error {
	s, err := stat(f)
	if err != nil {
		return err
	}
	h := &tar.Header{Name: name, Mode: int64(s.Mode & 0o7777), ModTime: time.Unix(s.Mtim.Unix()), Format: tar.FormatPAX}
	h.Uid, h.Gid = int(a.ids.ToContainer(s.Uid)), int(a.ids.ToContainer(s.Gid))
	switch s.Mode & unix.S_IFMT {
	case unix.S_IFDIR:
		h.Typeflag, h.Name = tar.TypeDir, name+"/"
		if err := errors.Join(a.addAttributes(h, f), a.WriteHeader(h)); err != nil || ofKernel(f) {
			return err
		}
		return a.addChildren(f, name)
	case unix.S_IFREG:
		if a.isLink(h, s) {
			return a.WriteHeader(h)
		}
		h.Typeflag, h.Size = tar.TypeReg, s.Size
		if err := a.addAttributes(h, f); err != nil {
			return err
		}
		return a.addContent(f, h)
	case unix.S_IFLNK:
		h.Typeflag = tar.TypeSymlink
		if h.Linkname, err = readLink(f); err != nil {
			return err
		}
		return a.WriteHeader(h)
	case unix.S_IFSOCK: // it is useless without its process
		return nil
	}
	if a.links != nil {
		return fmt.Errorf("%s is a device or a pipe, which cannot be copied: delete it first", name)
	}
	return nil
}

func (a *archiver) addChildren(dir *os.File, name string) error {
	opened, err := reopen(dir, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	children, err := opened.Readdirnames(-1)
	if err := errors.Join(err, opened.Close()); err != nil {
		return err
	}
	slices.Sort(children)
	for _, child := range children {
		at := path.Join(name, child)
		if len(at) >= unix.PathMax { // otherwise nested directories could use all memory
			return fmt.Errorf("%.100s...: the path has %d bytes, want less than %d", at, len(at), unix.PathMax)
		}
		fd, err := unix.Openat(int(dir.Fd()), child, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if errors.Is(err, unix.ENOENT) {
			continue // removed meanwhile
		}
		if err != nil {
			return &os.PathError{Op: "open", Path: at, Err: err}
		}
		f := os.NewFile(uintptr(fd), at)
		err = a.add(f, at)
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	return nil
}

// addContent adds a regular file. A program can write to it meanwhile: the archive has the content up
// to its size at the beginning.
func (a *archiver) addContent(f *os.File, h *tar.Header) error {
	opened, err := reopen(f, unix.O_RDONLY)
	if err != nil {
		return err
	}
	defer opened.Close()
	return writeEntry(a.Writer, h, opened)
}

func readLink(f *os.File) (string, error) {
	b := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(int(f.Fd()), "", b)
	if err != nil {
		return "", &os.PathError{Op: "readlink", Path: f.Name(), Err: err}
	}
	return string(b[:n]), nil
}
