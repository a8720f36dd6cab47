package snapshot

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// maxPadding limits the zeros after an archive. With more, the snapshot fails.
const maxPadding = 1 << 20

var (
	errEmpty     = errors.New("the archive is empty")
	errTruncated = errors.New("the output is no complete tar archive")
)

// Extract writes a tar archive into the empty directory to, and returns the size of its files. That directory, and others
// that the archive lacks, get the owner and the mode of the directory like. Its memory does not depend on the archive.
func Extract(archive io.Reader, to, like string, ids *HighIDs) (size int64, err error) {
	var s unix.Stat_t
	if err := unix.Stat(like, &s); err != nil {
		return 0, atFile(like, err)
	}
	e := extractor{disk: disk{dir: to}, ids: ids, buffer: make([]byte, bufferSize)}
	e.implied = metadata{user: s.Uid, group: s.Gid, mode: s.Mode, modified: s.Mtim}
	if e.top, err = os.Open(to); err != nil {
		return 0, err
	}
	defer e.top.Close()
	ids.addFile(e.implied)
	if err := errors.Join(entryIn(e.top, ".").setMetadata(e.implied, &e.disk), e.disk.check(0, 0)); err != nil {
		return 0, err
	}
	if err := e.extractAll(tar.NewReader(unended{archive})); err != nil {
		return 0, err
	}
	rest, err := io.ReadAll(io.LimitReader(archive, maxPadding+1))
	if len(rest) > maxPadding || len(bytes.Trim(rest, "\x00")) > 0 {
		err = errors.New("the output continues after the end of the archive")
	}
	return e.size, err
}

// unended makes the end of the input an error. Package tar accepts an archive that is cut off between two files.
type unended struct{ io.Reader }

func (u unended) Read(p []byte) (int, error) {
	n, err := u.Reader.Read(p)
	if errors.Is(err, io.EOF) {
		err = errTruncated
	}
	return n, err
}

type extractor struct {
	top     *os.File
	implied metadata // of directories without an entry
	disk    disk
	ids     *HighIDs
	buffer  []byte
	size    int64
}

func (e *extractor) extractAll(archive *tar.Reader) error {
	for atEnd := errEmpty; ; {
		h, err := archive.Next()
		switch {
		case errors.Is(err, io.EOF):
			return atEnd
		case errors.Is(err, tar.ErrHeader):
			return errTruncated
		case err != nil:
			return err
		}
		name, err := localName(h.Name)
		if h.Typeflag == tar.TypeXGlobalHeader || name == "." {
			continue
		}
		if err == nil {
			err = e.inParent(name, func(to entry) error { return e.extract(to, h, archive) })
		}
		if err != nil {
			return atFile(h.Name, err)
		}
		atEnd = nil
	}
}

// localName returns a name of an archive as a path below the snapshot.
func localName(name string) (string, error) {
	switch name = path.Clean(strings.TrimLeft(name, "/")); {
	case !filepath.IsLocal(name):
		return "", errors.New("the name leads out of the archive")
	case strings.Count(name, "/") >= maxDepth:
		return "", errTooDeep
	}
	return name, nil
}

func (e *extractor) openDir(name string) (int, error) {
	return unix.Openat2(int(e.top.Fd()), name, &unix.OpenHow{
		Flags: unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
	})
}

// inParent calls create for a new name. It creates missing directories above it, and keeps the time of its parent.
func (e *extractor) inParent(name string, create func(entry) error) error {
	dir, err := e.openDir(path.Dir(name))
	if errors.Is(err, unix.ENOENT) && path.Dir(name) != "." {
		if err = e.inParent(path.Dir(name), e.makeImplied); err == nil {
			dir, err = e.openDir(path.Dir(name))
		}
	}
	if err != nil {
		return err
	}
	defer unix.Close(dir) //nolint:errcheck // it has no content
	var s unix.Stat_t
	if err := errors.Join(unix.Fstat(dir, &s), e.disk.takeFile()); err != nil {
		return err
	}
	return errors.Join(create(entry{dir, path.Base(name)}), entry{dir, "."}.setTime(s.Mtim))
}

func (e *extractor) makeImplied(to entry) error {
	if err := unix.Mkdirat(to.dir, to.name, 0o700); err != nil {
		return err
	}
	return to.setMetadata(e.implied, &e.disk)
}

// extract writes one entry. As with tar, it replaces an earlier one with the name, unless that is a directory.
func (e *extractor) extract(to entry, h *tar.Header, content io.Reader) error {
	m, err := metadataOf(h)
	if err != nil {
		return err
	}
	isDir := errors.Is(unix.Unlinkat(to.dir, to.name, 0), unix.EISDIR) // after another failure, the creation fails
	switch h.Typeflag {
	case tar.TypeDir:
		if !isDir {
			err = unix.Mkdirat(to.dir, to.name, 0o700)
		}
	case tar.TypeReg, tar.TypeGNUSparse:
		err = e.write(to, content, h.Size)
	case tar.TypeSymlink:
		m.mode, err = unix.S_IFLNK, unix.Symlinkat(h.Linkname, to.dir, to.name)
	case tar.TypeFifo:
		err = unix.Mkfifoat(to.dir, to.name, 0o600)
	case tar.TypeLink:
		return e.link(to, h.Linkname)
	default:
		err = errors.New("it is a device or of an unknown type: leave it out of the archive")
	}
	if err != nil {
		return err
	}
	e.ids.addFile(m)
	return to.setMetadata(m, &e.disk)
}

func metadataOf(h *tar.Header) (metadata, error) {
	if uint64(h.Uid) >= noID || uint64(h.Gid) >= noID {
		return metadata{}, fmt.Errorf("its owner %d:%d is invalid", h.Uid, h.Gid)
	}
	modified, err := unix.TimeToTimespec(h.ModTime)
	m := metadata{user: uint32(h.Uid), group: uint32(h.Gid), mode: uint32(h.Mode & 0o7777), modified: modified, attributes: map[string]string{}}
	for key, value := range h.PAXRecords {
		if name, is := strings.CutPrefix(key, "SCHILY.xattr."); is && isPortable(name) {
			m.attributes[name] = value
		}
	}
	return m, err
}

func (e *extractor) write(to entry, content io.Reader, size int64) error {
	if size > bytesPerLook {
		if err := e.disk.check(size, 0); err != nil {
			return err
		}
	}
	f, err := to.open(unix.O_WRONLY | unix.O_CREAT | unix.O_EXCL)
	if err != nil {
		return err
	}
	n, err := io.CopyBuffer(reserving{f, &e.disk}, content, e.buffer)
	e.size += n
	return errors.Join(err, f.Close())
}

// reserving writes to a file as long as its disk keeps the reserve.
type reserving struct {
	file *os.File
	disk *disk
}

func (r reserving) Write(p []byte) (int, error) {
	if err := r.disk.take(int64(len(p)), 0); err != nil {
		return 0, err
	}
	return r.file.Write(p)
}

func (e *extractor) link(to entry, first string) error {
	first, err := localName(first)
	if err != nil {
		return err
	}
	dir, err := e.openDir(path.Dir(first))
	if err != nil {
		return err
	}
	return errors.Join(unix.Linkat(dir, path.Base(first), to.dir, to.name, 0), unix.Close(dir))
}
