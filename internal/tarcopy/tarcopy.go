// Package tarcopy copies files and directories as a tar stream, with the rules of cp and "docker cp"
// for names.
//
// One side calls [Tree.Archive] and the other one [Tree.Extract]. Either can be a host or the root
// directory of a container, whose processes may change files at the same time and may be hostile.
// A Tree needs Linux; a client on another system uses [Portable] for its own files. A [Child] copies
// within the limits of a container. [Tree.ExtractLayer] writes the layer of an image with the same code.
//
// Invariants: a path in a container never leads outside of the container, whatever its links
// contain. An archive is written only below the destination. Devices, pipes and sockets are never
// opened, copied or created, except for the whiteouts of a layer.
package tarcopy

import (
	"archive/tar"
	"bufio"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
	"sync"
)

// The places of a tree, for [At].
const (
	OnThisHost = "on this host"
	InTheTask  = "in the task"
)

// At adds the place of a tree to an error about its files, because both sides of a copy can have the same path. An error
// in the archive has no place. err may be nil.
func At(place string, err error) error {
	if err == nil || errors.As(err, new(*archiveError)) {
		return err
	}
	return fmt.Errorf("%s: %w", place, err)
}

// An archiveError is an error in the content of an archive, and not of a file.
type archiveError struct{ error }

func (e *archiveError) Unwrap() error { return e.error }

// A Copier is one side of a copy, with the methods of [Tree].
type Copier interface {
	Archive(to io.Writer, name string, follow bool, begin func(Source) error) error
	Extract(from io.Reader, to string, source *Source, owner bool) error
	Close() error
}

// A Source describes what is copied.
type Source struct {
	// Name is its last name, and that of the first entry in the archive.
	Name      string
	Directory bool
	// Contents is true if only the contents of the directory are copied, because its path ends
	// in "/.".
	Contents bool
}

// SourceOf returns the description of a path. directory is true if the path leads to a directory.
func SourceOf(name string, directory bool) Source {
	base := path.Base(path.Clean("/" + name))
	s := Source{Name: base, Directory: directory, Contents: directory && (name == "." || strings.HasSuffix(name, "/.") || base == "/")}
	if base == "/" {
		s.Name = "."
	}
	return s
}

// check returns an error if first is not the first entry of the source's archive.
func (s Source) check(first *tar.Header) error {
	if path.Clean(first.Name) != s.Name || (first.Typeflag == tar.TypeDir) != s.Directory {
		return &archiveError{fmt.Errorf("the archive begins with %.100q, which is not what was copied: %q", first.Name, s.Name)}
	}
	return nil
}

// namesDirectory reports whether a path can only be that of a directory.
func namesDirectory(name string) bool {
	return strings.HasSuffix(name, "/") || strings.HasSuffix(name, "/.") || name == "." || name == ""
}

// checkNew returns an error if the copy cannot get the path to, which does not exist.
func (s Source) checkNew(to string) error {
	if !s.Directory && namesDirectory(to) {
		return fmt.Errorf("directory %s does not exist", to)
	}
	return nil
}

// mayReplace reports whether the copy replaces the content of the regular file to.
func (s Source) mayReplace(to string) bool { return !s.Directory && !namesDirectory(to) }

// nameIn returns the name of the copy in to, which exists, or an error unless that is a directory.
func (s Source) nameIn(to string, directory bool) (string, error) {
	switch {
	case directory && s.Contents:
		return ".", nil
	case directory:
		return s.Name, nil
	case s.Directory:
		return "", fmt.Errorf("cannot copy a directory to the file %s", to)
	case namesDirectory(to):
		return "", fmt.Errorf("%s is not a directory", to)
	}
	return "", fmt.Errorf("%s is a device, a pipe or a socket", to)
}

// A naming gives the entries of an archive their paths.
type naming struct {
	name string // in the destination, for the first entry
	// hasFirst is true if the names of all entries begin with that of the first one.
	hasFirst bool
}

// pathOf returns the path of an entry below the destination.
func (n naming) pathOf(entry string) string {
	clean := strings.TrimPrefix(path.Clean("/"+entry), "/")
	if n.hasFirst {
		_, clean, _ = strings.Cut(clean, "/")
	}
	return path.Join(".", n.name, clean)
}

// eachEntry calls extract for the entries of an archive, which must be that of source unless that is nil.
func eachEntry(from io.Reader, source *Source, extract func(*tar.Header, io.Reader) error) error {
	archive := tar.NewReader(bufio.NewReaderSize(from, partSize))
	for first := true; ; first = false {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return &archiveError{fmt.Errorf("read the archive: %w", err)}
		}
		if first && source != nil {
			if err := source.check(h); err != nil {
				return err
			}
		}
		if err := extract(h, archive); err != nil {
			return err
		}
	}
}

// partSize is the size of the reads and writes of a copy. Without a buffer, each header and each padding would be a message or
// a system call.
const partSize = 64 << 10

var parts = sync.Pool{New: func() any { return new([partSize]byte) }}

// copyContent is [io.Copy] without a new buffer for each file.
func copyContent(to io.Writer, from io.Reader) (int64, error) {
	part := parts.Get().(*[partSize]byte)
	defer parts.Put(part)
	return io.CopyBuffer(struct{ io.Writer }{to}, from, part[:]) // the ReadFrom of a file would allocate its own buffer
}

// writeArchive writes the entries that add produces, and the end of the archive.
func writeArchive(to io.Writer, add func(*tar.Writer) error) error {
	buffered := bufio.NewWriterSize(to, partSize)
	w := tar.NewWriter(buffered)
	if err := add(w); err != nil {
		return err
	}
	if err := w.Close(); err != nil {
		return err
	}
	return buffered.Flush()
}

// writeEntry writes a header, and as much content as that states.
func writeEntry(w *tar.Writer, h *tar.Header, content io.Reader) error {
	if err := w.WriteHeader(h); err != nil {
		return err
	}
	n, err := copyContent(w, io.LimitReader(content, h.Size))
	if err == nil && n < h.Size {
		return fmt.Errorf("%s has become shorter while it was read: %d bytes instead of %d", h.Name, n, h.Size)
	}
	return err
}
