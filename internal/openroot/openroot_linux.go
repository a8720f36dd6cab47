package openroot

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// Needed reports whether other users than root cannot search the root directory.
func Needed() bool {
	info, err := os.Stat("/")
	return err == nil && info.Mode().Perm()&0o001 == 0
}

// Enter replaces the root directory by a tmpfs with the same directories and links, and makes it the working directory. The
// calling process must have a mount namespace of its own, with private mounts.
func Enter() error {
	entries, err := os.ReadDir("/")
	if err != nil {
		return err
	}
	steps := []func() error{
		func() error { return unix.Mount("root", "/tmp", "tmpfs", 0, "mode=0755") },
		func() error { return unix.Chdir("/tmp") },
	}
	for _, e := range entries {
		switch name := e.Name(); e.Type() {
		case fs.ModeSymlink:
			target, err := os.Readlink("/" + name)
			steps = append(steps, func() error { return errors.Join(err, os.Symlink(target, name)) })
		case fs.ModeDir: // opened now, because the new root hides /tmp
			tree, err := unix.OpenTree(unix.AT_FDCWD, "/"+name, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
			steps = append(steps, func() error {
				return errors.Join(err, os.Mkdir(name, 0o700), unix.MoveMount(tree, "", unix.AT_FDCWD, name, unix.MOVE_MOUNT_F_EMPTY_PATH), unix.Close(tree))
			})
		}
	}
	for _, step := range append(steps, func() error { return unix.PivotRoot(".", ".") }, func() error { return unix.Unmount(".", unix.MNT_DETACH) }) {
		if err := step(); err != nil {
			return fmt.Errorf("replace the root directory: %w", err)
		}
	}
	return unix.Chdir("/")
}
