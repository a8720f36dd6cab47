package tarcopy

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// This file writes into an existing file that a new one cannot replace, usually because it is mounted.

// maxInMemory is the size up to which the new content of such a file waits in memory.
const maxInMemory = 1 << 20

// isMountPoint reports whether something is mounted on a name.
func isMountPoint(dir int, name string) bool {
	fd, err := unix.Openat2(dir, name, &unix.OpenHow{Flags: unix.O_PATH | unix.O_NOFOLLOW | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_XDEV})
	if err == nil {
		_ = unix.Close(fd) // nothing was written to it
	}
	return errors.Is(err, unix.EXDEV)
}

// overwrite gives a regular file the content and the attributes of an entry, when all of the content has arrived.
func (e *extractor) overwrite(dir int, name string, h *tar.Header, content io.Reader) error {
	return afterArrival(content, h.Size, dir, func(content *io.SectionReader) error {
		f, err := openToOverwrite(dir, name)
		if err != nil {
			return err
		}
		if err = fillHoles(f, h.Size); err == nil {
			err = replaceContent(f, content)
		}
		if err == nil {
			err = e.setAttributes(f, h)
		}
		return errors.Join(err, f.Close())
	})
}

// afterArrival calls use when all of content has arrived, so that a broken connection cannot damage an existing file.
// Large content waits in dir, in a file without a name.
func afterArrival(content io.Reader, size int64, dir int, use func(*io.SectionReader) error) error {
	if size <= maxInMemory {
		data := make([]byte, size)
		if _, err := io.ReadFull(content, data); err != nil {
			return err
		}
		return use(io.NewSectionReader(bytes.NewReader(data), 0, size))
	}
	name := temporaryName()
	spool, err := create(dir, name)
	if err != nil {
		return fmt.Errorf("a large file replaces another through a temporary file in its directory: %w", err)
	}
	defer spool.Close()
	if err := remove(dir, name); err != nil {
		return err
	}
	if err := fill(spool, content); err != nil {
		return err
	}
	return use(io.NewSectionReader(spool, 0, size))
}

// openToOverwrite opens a regular file. It opens no device or pipe, also if a process has just put one in its place.
func openToOverwrite(dir int, name string) (*os.File, error) {
	fd, err := unix.Openat(dir, name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	found := os.NewFile(uintptr(fd), name)
	defer found.Close()
	if s, err := stat(found); err != nil {
		return nil, err
	} else if !isKind(s, unix.S_IFREG) {
		return nil, errors.New("it is no longer a regular file")
	}
	return reopen(found, unix.O_WRONLY)
}

// fillHoles gives the beginning of a sparse file its space, so that a full disk cannot stop [replaceContent] in the middle.
func fillHoles(f *os.File, size int64) error {
	s, err := stat(f)
	if err != nil || min(size, s.Size) == 0 {
		return err
	}
	if err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, min(size, s.Size)); !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	return nil
}

// replaceContent writes the part that needs more space first, so that f keeps its content on a full disk, unless the file
// system copies on write.
func replaceContent(f *os.File, content *io.SectionReader) error {
	old, err := f.Stat()
	if err != nil {
		return err
	}
	write := func(from, to int64) error {
		_, err := copyContent(io.NewOffsetWriter(f, from), io.NewSectionReader(content, from, to-from))
		return err
	}
	shared := min(old.Size(), content.Size())
	if err := write(shared, content.Size()); err != nil {
		return errors.Join(err, f.Truncate(old.Size()))
	}
	if err := write(0, shared); err != nil {
		return err
	}
	return f.Truncate(content.Size())
}
