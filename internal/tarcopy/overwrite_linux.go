package tarcopy

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
)

// maxInMemory is the size up to which the new content of an existing file waits in memory.
const maxInMemory = 1 << 20

// A spoolDir creates and removes the file in which larger content waits. It is the directory of the existing file.
type spoolDir interface {
	create(name string) (*os.File, error)
	remove(name string) error
}

// afterArrival calls use when all of content has arrived, so that a broken connection or a full disk cannot damage an existing file.
func afterArrival(content io.Reader, size int64, dir spoolDir, use func(*io.SectionReader) error) (err error) {
	if size <= maxInMemory {
		data := make([]byte, size)
		if _, err := io.ReadFull(content, data); err != nil {
			return err
		}
		return use(io.NewSectionReader(bytes.NewReader(data), 0, size))
	}
	name := temporaryName()
	spool, err := dir.create(name)
	if err != nil {
		return fmt.Errorf("a large file replaces another through a temporary file in its directory: %w", err)
	}
	if onWindows { // it cannot remove an open file
		defer func() { err = errors.Join(err, dir.remove(name)) }()
	} else if err := dir.remove(name); err != nil {
		return errors.Join(err, spool.Close())
	}
	defer spool.Close()
	if err := fill(spool, content); err != nil {
		return err
	}
	return use(io.NewSectionReader(spool, 0, size))
}

func temporaryName() string { return ".ctl-cp-" + rand.Text() }

// fill writes content to an empty file. Its errors lack the name of the file, which the caller adds.
func fill(f *os.File, content io.Reader) error {
	_, err := copyContent(f, content)
	if ofFile, is := err.(*os.PathError); is && ofFile.Path == f.Name() { //nolint:errorlint // only the write
		return ofFile.Err
	}
	return err
}

// overwrite replaces the content of f and keeps the file itself, which can be mounted or have several names. The part that needs
// more space goes first, so that f keeps its content on a full disk, unless the file system copies on write.
func overwrite(f *os.File, content *io.SectionReader) error {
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
