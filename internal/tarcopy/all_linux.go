package tarcopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// ArchiveAll writes an archive of a directory from which [Tree.ExtractAll] makes an equal one, with hard
// links and extended attributes. Of two equal directories it writes the same bytes. It leaves out sockets,
// and returns an error for devices and pipes. No program may change the files at the same time.
func (t *Tree) ArchiveAll(to io.Writer, dir string) error {
	f, found, err := t.find(dir, false)
	if err != nil {
		return err
	}
	defer f.Close()
	if !isKind(found, unix.S_IFDIR) {
		return fmt.Errorf("%s is not a directory", dir)
	}
	return writeArchive(to, func(w *tar.Writer) error { return (&archiver{Writer: w, links: make(map[inode]string)}).add(f, dir) })
}

// ExtractAll writes an archive of ArchiveAll to a new directory with the same name.
func (t *Tree) ExtractAll(from io.Reader, dir string) error {
	return t.extract(from, "/", &Source{Name: dir, Directory: true}, &extractor{owner: true, all: true})
}

// isLink makes h a hard link if the archive already has the file under another name.
func (a *archiver) isLink(h *tar.Header, s *unix.Stat_t) bool {
	if a.links == nil || s.Nlink < 2 {
		return false
	}
	file := inode{s.Dev, s.Ino}
	first, is := a.links[file]
	if !is {
		a.links[file] = h.Name
		return false
	}
	h.Typeflag, h.Linkname = tar.TypeLink, first
	return true
}

// attributePrefix begins the names of extended attributes in archives, as GNU tar writes them.
const attributePrefix = "SCHILY.xattr."

func (a *archiver) addAttributes(h *tar.Header, f *os.File) error {
	if a.links == nil {
		return nil
	}
	opened, err := reopen(f, unix.O_RDONLY)
	if err != nil {
		return err
	}
	found, err := Attributes(opened)
	for key, value := range found {
		if h.PAXRecords == nil {
			h.PAXRecords = make(map[string]string)
		}
		h.PAXRecords[attributePrefix+key] = value
	}
	return errors.Join(err, opened.Close())
}

func setExtended(f *os.File, h *tar.Header) error {
	for key, value := range h.PAXRecords {
		if name, is := strings.CutPrefix(key, attributePrefix); is {
			if err := unix.Fsetxattr(int(f.Fd()), name, []byte(value), 0); err != nil {
				return fmt.Errorf("attribute %s: %w", name, err)
			}
		}
	}
	return nil
}

// maxAttribute is the kernel's limit for an extended attribute and for the list of their names.
//
// Source: linux/limits.h, XATTR_SIZE_MAX and XATTR_LIST_MAX.
const maxAttribute = 64 << 10

// Attributes returns the extended attributes of an open file, for example capabilities and access control
// lists. It leaves out those of overlayfs and SELinux, which belong to the host.
func Attributes(f *os.File) (map[string]string, error) {
	fd := int(f.Fd())
	n, err := unix.Flistxattr(fd, nil)
	if errors.Is(err, unix.ENOTSUP) || n == 0 && err == nil {
		return nil, nil
	}
	buffer := make([]byte, maxAttribute)
	if err == nil {
		n, err = unix.Flistxattr(fd, buffer)
	}
	if err != nil {
		return nil, fmt.Errorf("attributes of %s: %w", f.Name(), err)
	}
	out := make(map[string]string)
	for key := range strings.SplitSeq(strings.TrimSuffix(string(buffer[:n]), "\x00"), "\x00") {
		if key == "" || strings.HasPrefix(key, "trusted.overlay.") || key == "security.selinux" {
			continue
		}
		if n, err = unix.Fgetxattr(fd, key, buffer); err != nil {
			return nil, fmt.Errorf("attribute %s of %s: %w", key, f.Name(), err)
		}
		out[key] = string(buffer[:n])
	}
	return out, nil
}
