package snapshot

import (
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"
)

// maxAttributes limits the bytes in the extended attributes of one file. With more, the snapshot fails.
const maxAttributes = 1 << 20

// metadata has the owner, mode, modification time and extended attributes of a file.
type metadata struct {
	user, group, mode uint32 // mode includes the kind
	modified          unix.Timespec
	attributes        map[string]string
}

// metadata returns the metadata of an entry with the status s.
func (e entry) metadata(s *unix.Stat_t) (metadata, error) {
	m := metadata{user: s.Uid, group: s.Gid, mode: s.Mode, modified: s.Mtim}
	names, err := e.attributeNames()
	if len(names) == 0 {
		return m, err
	}
	m.attributes = make(map[string]string)
	size := 0
	for _, name := range names {
		value, err := readSized(func(b []byte) (int, error) { return unix.Lgetxattr(e.path(), name, b) })
		if err != nil {
			return m, fmt.Errorf("attribute %q: %w", name, err)
		}
		if size += len(value); size > maxAttributes {
			return m, fmt.Errorf("its extended attributes have more than %d bytes", maxAttributes)
		}
		m.attributes[name] = value
	}
	return m, nil
}

// attributeNames leaves out the attributes that belong to the host or to one kind of file system.
func (e entry) attributeNames() (names []string, err error) {
	list, err := readSized(func(b []byte) (int, error) { return unix.Llistxattr(e.path(), b) })
	if errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	for name := range strings.SplitSeq(list, "\x00") {
		if isPortable(name) {
			names = append(names, name)
		}
	}
	return names, err
}

// The extended attributes that can name users and groups.
const (
	accessACL    = "system.posix_acl_access"
	defaultACL   = "system.posix_acl_default"
	capabilities = "security.capability"
)

// isPortable reports whether an ordinary container can read and restore an extended attribute.
func isPortable(name string) bool {
	space, _, _ := strings.Cut(name, ".")
	switch name {
	case accessACL, defaultACL, capabilities:
		return true
	}
	return space == "user"
}

// readSized returns the result of a call that returns its size for an empty buffer.
func readSized(read func([]byte) (int, error)) (string, error) {
	n, err := read(nil)
	if err != nil || n == 0 {
		return "", err
	}
	buffer := make([]byte, n)
	if n, err = read(buffer); errors.Is(err, unix.ERANGE) {
		return "", errChanged
	} else if err != nil {
		return "", err
	}
	return string(buffer[:n]), nil
}

// setMetadata sets the owner first, because that clears capabilities and some bits of the mode.
func (e entry) setMetadata(m metadata, d *disk) error {
	err := unix.Fchownat(e.dir, e.name, int(m.user), int(m.group), unix.AT_SYMLINK_NOFOLLOW)
	if err == nil {
		err = e.setAttributes(m.attributes, d)
	}
	if err == nil && m.mode&unix.S_IFMT != unix.S_IFLNK {
		err = unix.Fchmodat(e.dir, e.name, m.mode&^unix.S_IFMT, 0)
	}
	if err != nil {
		return err
	}
	return e.setTime(m.modified)
}

func (e entry) setTime(t unix.Timespec) error {
	return unix.UtimesNanoAt(e.dir, e.name, []unix.Timespec{t, t}, unix.AT_SYMLINK_NOFOLLOW)
}

// setAttributes also removes the attributes of an earlier pass, and those that a new file has inherited.
func (e entry) setAttributes(attributes map[string]string, d *disk) error {
	old, err := e.attributeNames()
	for _, name := range old {
		err = errors.Join(err, unix.Lremovexattr(e.path(), name))
	}
	for name, value := range attributes {
		if err := d.take(int64(len(name)+len(value)), 0); err != nil {
			return err
		}
		if err := unix.Lsetxattr(e.path(), name, []byte(value), 0); err != nil {
			return fmt.Errorf("attribute %.100q: %w", name, err)
		}
	}
	return err
}
