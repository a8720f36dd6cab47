package tarcopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// A layer hides a file of the layers below with an entry whose name has whiteoutPrefix, and all files of a directory with opaqueMarker.
//
// Source: the OCI image specification, layer.md, "Whiteouts".
const (
	whiteoutPrefix = ".wh."
	opaqueMarker   = ".wh..wh..opq"
)

// ExtractLayer writes the layer of an image to the tree, which must be empty, as a directory for overlayfs. It does not need the
// layers below, and lowest says that there are none. If it returns nil, the files equal those that containerd would write.
//
// It knows only the entries that image builders usually write. It returns an error for all others, for example for a device, for a
// path through a link, and for a file whose directory has no entry and so gets its owner from a layer below. The caller then
// discards the tree and leaves the layer to containerd.
func (t *Tree) ExtractLayer(from io.Reader, lowest bool) error {
	base := &Tree{dir: t.dir, resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS}
	e := &layerExtractor{extractor: extractor{base: base, scratch: true, owner: true, all: true}, lowest: lowest}
	defer e.leave()
	err := eachEntry(from, nil, func(h *tar.Header, content io.Reader) error {
		if err := e.extractEntry(h, content); err != nil {
			return fmt.Errorf("write %.200q: %w", h.Name, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return e.restoreTimes()
}

// A layerExtractor gives each directory its attributes at once, so that its memory does not grow with the layer.
type layerExtractor struct {
	extractor
	lowest bool
	// dirTimes are the times that the open directory had before the extractor wrote to it.
	dirTimes [2]unix.Timespec
}

func (e *layerExtractor) extractEntry(h *tar.Header, content io.Reader) error {
	at := e.pathOf(h.Name)
	if at == "." {
		return nil // containerd ignores the attributes of the root
	}
	if err := checkUsual(h); err != nil {
		return err
	}
	if err := e.enter(path.Dir(at)); err != nil {
		return err
	}
	dir, name := int(e.dir.Fd()), path.Base(at)
	if strings.HasPrefix(name, whiteoutPrefix) {
		return e.whiteout(dir, name, h)
	}
	switch h.Typeflag {
	case tar.TypeReg:
		return e.writeFile(dir, name, h, content)
	case tar.TypeSymlink:
		return e.symlink(dir, name, h)
	case tar.TypeDir:
		if err := unix.Mkdirat(dir, name, 0o700); err != nil && !errors.Is(err, unix.EEXIST) {
			return err
		}
		return e.setAttributesOf(dir, name, unix.O_DIRECTORY, h)
	case tar.TypeLink:
		if err := e.link(dir, name, e.pathOf(h.Linkname)); err != nil {
			return err
		}
		return e.setAttributesOf(dir, name, 0, h)
	}
	return fmt.Errorf("it has the type %q", h.Typeflag)
}

// checkUsual returns an error for an entry that containerd treats in a special way.
func checkUsual(h *tar.Header) error {
	if latest := time.Unix(0, math.MaxInt64); h.ModTime.Unix() < 0 || h.ModTime.After(latest) || h.AccessTime.After(latest) {
		return errors.New("its time is out of range")
	}
	if h.Typeflag == tar.TypeLink && slices.Contains(strings.Split(h.Linkname, "/"), "..") { // containerd follows the links before it
		return errors.New(`its target has ".."`)
	}
	for key := range h.PAXRecords {
		switch {
		case strings.HasPrefix(key, "GNU.sparse."): // the file can be much larger than the archive
			return errors.New("it is a sparse file")
		case strings.HasPrefix(key, attributePrefix+"trusted."): // overlayfs would obey it
			return errors.New("it has a trusted attribute")
		case strings.HasPrefix(key, attributePrefix) && h.Typeflag == tar.TypeSymlink:
			return errors.New("it is a link with an attribute")
		}
	}
	return nil
}

// enter opens the directory with the path at, which must exist.
func (e *layerExtractor) enter(at string) error {
	if e.isIn(at) {
		return nil
	}
	if err := e.restoreTimes(); err != nil {
		return err
	}
	e.leave()
	dir, err := e.base.open(at, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	e.dir = dir
	found, err := stat(dir)
	if err != nil {
		return err
	}
	e.dirTimes = [2]unix.Timespec{found.Atim, found.Mtim}
	return nil
}

// restoreTimes undoes the change of the open directory's time, which each new entry causes.
func (e *layerExtractor) restoreTimes() error {
	if e.dir == nil {
		return nil
	}
	return futimens(e.dir, e.dirTimes)
}

func (e *layerExtractor) setAttributesOf(dir int, name string, flags int, h *tar.Header) error {
	fd, err := unix.Openat(dir, name, flags|unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	f := os.NewFile(uintptr(fd), name)
	return errors.Join(e.setAttributes(f, h), f.Close())
}

// whiteout marks a file or the content of a directory as deleted.
//
// Source: Documentation/filesystems/overlayfs.rst of Linux, "whiteouts and opaque directories".
func (e *layerExtractor) whiteout(dir int, name string, h *tar.Header) error {
	if e.lowest {
		return errors.New("it is a whiteout in the lowest layer")
	}
	if name == opaqueMarker {
		return unix.Fsetxattr(dir, "trusted.overlay.opaque", []byte("y"), 0)
	}
	name = strings.TrimPrefix(name, whiteoutPrefix)
	if err := unix.Mknodat(dir, name, unix.S_IFCHR, 0); err != nil {
		return err
	}
	return e.setOwner(dir, name, h)
}
