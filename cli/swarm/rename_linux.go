package swarm

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// renameIfFree renames a file unless the new name is taken. It returns errors.ErrUnsupported if the file system cannot do that in one step.
func renameIfFree(dir *os.Root, from, to string) error {
	d, err := dir.Open(".")
	if err != nil {
		return err
	}
	defer d.Close()
	err = unix.Renameat2(int(d.Fd()), from, int(d.Fd()), to, unix.RENAME_NOREPLACE)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOSYS) {
		return errors.ErrUnsupported
	}
	return err
}
