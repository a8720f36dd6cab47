package snapshot

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"

	"golang.org/x/sys/unix"
)

// A tree is the copy of one directory.
type tree struct {
	*Copier
	from, to string
	disk     disk
	top      node
	// measured is true when the disk is known to have room for a copy without reflinks, or to have reflinks.
	measured bool
	// linked has the first name that this pass has seen of each file with several names.
	linked map[inode]*node
}

// A node is a name in the copy.
type node struct {
	parent   *node
	name     string
	file     *file // nil if the name does not exist
	children map[string]*node
	pass     int // the last one that has seen the name
}

// A file is an inode of the copy.
type file struct {
	original inode
	kind     uint32
	version  version
	// written is the size of its data, or 0 if it shares them with the original.
	written int64
}

func (n *node) path() string {
	if n.parent == nil {
		return "."
	}
	return path.Join(n.parent.path(), n.name)
}

// isCopyOf reports whether f, which may be nil, was copied from the file with the status s.
func (f *file) isCopyOf(s *unix.Stat_t) bool {
	return f != nil && f.original == inodeOf(s) && f.kind == kindOf(s)
}

// copy is one pass.
func (t *tree) copy(ctx context.Context) error {
	from, err := os.Open(t.from)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.Open(t.to)
	if err != nil {
		return err
	}
	defer to.Close()
	t.linked = make(map[inode]*node)
	if err := t.disk.check(0, 0); err != nil {
		return err
	}
	return t.copyDir(ctx, &t.top, entryIn(from, "."), entryIn(to, "."), 0)
}

// copyDir copies the content and the metadata of a directory to one that exists.
func (t *tree) copyDir(ctx context.Context, n *node, from, to entry, depth int) error {
	if depth > maxDepth {
		return errTooDeep
	}
	source, err := from.open(unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := to.open(unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer target.Close()
	var s unix.Stat_t
	if err := unix.Fstat(int(source.Fd()), &s); err != nil {
		return err
	}
	before, changes, now := *n.file, t.changes, t.clock.versionOf(int(source.Fd()), &s)
	n.file.version = version{}
	err = t.copyChildren(ctx, n, source, target, depth)
	isCurrent := t.changes == changes && before.isCopyOf(&s) && t.clock.isCurrent(before.version, &s)
	if err == nil && !isCurrent {
		err = t.copyMetadata(entryIn(source, "."), to, &s)
	}
	if err == nil {
		*n.file = file{original: inodeOf(&s), kind: unix.S_IFDIR, version: now}
	}
	return err
}

func (t *tree) copyChildren(ctx context.Context, n *node, source, target *os.File, depth int) error {
	if n.children == nil {
		n.children = make(map[string]*node)
	}
	err := eachName(ctx, source, func(name string) error {
		if t.files++; t.files > t.maxFiles {
			return fmt.Errorf("the volumes have more than %d files: use --snapshot command, or none", t.maxFiles)
		}
		child := n.children[name]
		if child == nil {
			child = &node{parent: n, name: name}
			n.children[name] = child
		}
		if child.pass == t.pass { // a directory that changes can list a name twice, and the paths in t.linked must stay valid
			return nil
		}
		child.pass = t.pass
		err := t.copyEntry(ctx, child, entryIn(source, name), entryIn(target, name), depth+1)
		if err == nil || isChange(err) && !t.frozen {
			return nil
		}
		return atFile(child.path(), err)
	})
	for name, child := range n.children {
		if err == nil && child.pass != t.pass {
			err = t.remove(child, entryIn(target, name))
			delete(n.children, name)
		}
	}
	return err
}

// copyEntry copies a name of any kind, unless its copy is current.
func (t *tree) copyEntry(ctx context.Context, n *node, from, to entry, depth int) error {
	var s unix.Stat_t
	if err := from.stat(&s); err != nil {
		return err
	}
	if kindOf(&s) == unix.S_IFDIR {
		if err := t.makeDir(n, to); err != nil {
			return err
		}
		return t.copyDir(ctx, n, from, to, depth)
	}
	if first := t.linked[inodeOf(&s)]; first != nil {
		return t.link(n, to, first)
	}
	if !n.file.isCopyOf(&s) || !t.clock.isCurrent(n.file.version, &s) {
		if err := t.copyFile(ctx, n, from, to, s); err != nil {
			return err
		}
	}
	if s.Nlink > 1 {
		t.linked[inodeOf(&s)] = n
	}
	t.space += n.file.written
	return nil
}

func (t *tree) makeDir(n *node, to entry) error {
	if n.file != nil && n.file.kind == unix.S_IFDIR {
		return nil
	}
	if err := t.replace(n, to, &file{kind: unix.S_IFDIR}); err != nil {
		return err
	}
	return unix.Mkdirat(to.dir, to.name, 0o700)
}

// link makes n another name of the file of first.
func (t *tree) link(n *node, to entry, first *node) error {
	if n.file == first.file {
		return nil
	}
	if err := t.replace(n, to, first.file); err != nil {
		return err
	}
	return unix.Linkat(unix.AT_FDCWD, path.Join(t.to, first.path()), to.dir, to.name, 0)
}

// replace frees a name for a file, which the caller then creates.
func (t *tree) replace(n *node, to entry, f *file) error {
	err := errors.Join(t.remove(n, to), t.disk.takeFile())
	n.file = f
	return err
}

func (t *tree) remove(n *node, to entry) error {
	t.changes++
	if n.file == nil {
		return nil
	}
	n.file, n.children = nil, nil
	return os.RemoveAll(to.path())
}

// copyFile copies anything but a directory.
func (t *tree) copyFile(ctx context.Context, n *node, from, to entry, s unix.Stat_t) error {
	found, err := from.find(&s)
	if err != nil {
		return err
	}
	defer found.Close()
	now := t.clock.versionOf(int(found.Fd()), &s)
	if n.file.isCopyOf(&s) && n.file.written > 0 { // most of its data are usually still right
		n.file.version = version{}
		t.changes++
	} else if err := t.replace(n, to, &file{original: inodeOf(&s), kind: kindOf(&s)}); err != nil {
		return err
	}
	switch kindOf(&s) {
	case unix.S_IFREG:
		err = t.copyContent(ctx, n.file, found, to, s.Size, !t.frozen && t.clock.isCurrent(now, &s))
	case unix.S_IFLNK:
		err = t.copySymlink(found, to)
	default:
		err = unix.Mknodat(to.dir, to.name, kindOf(&s), int(s.Rdev))
	}
	if err == nil {
		err = t.copyMetadata(from, to, &s)
	}
	if err == nil {
		n.file.version = now
	}
	return err
}

func (t *tree) copySymlink(found *os.File, to entry) error {
	n, err := unix.Readlinkat(int(found.Fd()), "", t.buffers[0])
	if err != nil {
		return err
	}
	return unix.Symlinkat(string(t.buffers[0][:n]), to.dir, to.name)
}

func (t *tree) copyMetadata(from, to entry, s *unix.Stat_t) error {
	m, err := from.metadata(s)
	if err != nil {
		return err
	}
	t.ids.addFile(m)
	return to.setMetadata(m, &t.disk)
}
