// Package keeper runs a lab in the background. Dir.Up starts the keeper, a process that owns the hosts and their daemons until
// Dir.Down. Each other command is a request to the keeper over a unix socket.
//
// It owns the directory of the lab. Package cli/lab/hosts makes the hosts, and package nat their way to the outside.
//
// Invariants: the keeper holds the lock of the directory, and the hosts end with the keeper. The directory names everything that the
// lab has created, and is removed last. So Down can be repeated after a crash at any point.
package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/lab/hosts"
	"github.com/skep-project/skep/cli/lab/nat"
)

// DefaultDir is the directory of the lab unless the user names another.
const DefaultDir = "/var/lib/ctl-lab"

// DirVariable is the environment variable that names another directory.
const DirVariable = "CTL_LAB_DIR"

// maxDir limits the path of a directory, because that of a socket in it has at most 107 bytes.
const maxDir = 64

// lockFile marks the directory of a lab. It contains the process id of the keeper.
const lockFile = "ctl-lab.lock"

// A Dir is the absolute path of a lab's directory.
type Dir string

// ParseDir returns the directory at a path. An empty path means DefaultDir.
func ParseDir(path string) (Dir, error) {
	path, err := filepath.Abs(cmp.Or(path, DefaultDir)) // the keeper has another working directory
	if err != nil {
		return "", err
	}
	if parent, err := filepath.EvalSymlinks(filepath.Dir(path)); err == nil { // as the kernel lists mounts
		path = filepath.Join(parent, filepath.Base(path))
	}
	if len(path) > maxDir {
		return "", iostreams.UsageError("directory %s: want a path of at most %d bytes, because it contains sockets", path, maxDir)
	}
	return Dir(path), nil
}

func (d Dir) file(name string) string { return filepath.Join(string(d), name) }
func (d Dir) socket() string          { return d.file("keeper.sock") }
func (d Dir) log() string             { return d.file("keeper.log") }

// HostSocket returns the path at which this machine reaches the daemon of a host.
func (d Dir) HostSocket(host string) string { return d.file(host + conn.LabSocketSuffix) }

// exists reports whether the directory is that of a lab.
func (d Dir) exists() bool {
	_, err := os.Lstat(d.file(lockFile))
	return err == nil
}

// create creates the directory and returns its lock. It refuses one that exists, because remove deletes all files.
func (d Dir) create() (*os.File, error) {
	err := os.Mkdir(string(d), 0o700)
	if errors.Is(err, fs.ErrExist) {
		return nil, iostreams.WithHint(fmt.Errorf("directory %s exists already", d), "name a new directory with --dir")
	} else if err != nil {
		return nil, err
	}
	var mount unix.Statfs_t
	if err := unix.Statfs(string(d), &mount); err == nil && mount.Flags&unix.ST_NOEXEC != 0 {
		return nil, errors.Join(iostreams.WithHint(fmt.Errorf("directory %s is mounted with noexec", d), "name another one with --dir"), os.Remove(string(d)))
	}
	lock, err := os.OpenFile(d.file(lockFile), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, errors.Join(err, os.Remove(string(d)))
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", d, err), lock.Close())
	}
	return lock, nil
}

// remove removes the lab and its directory. The caller holds the lock.
func (d Dir) remove(ctx context.Context) error {
	if err := errors.Join(hosts.RemoveAll(string(d)), nat.Remove(ctx, string(d))); err != nil {
		return err
	}
	entries, err := os.ReadDir(string(d))
	for _, e := range entries {
		if err == nil && e.Name() != lockFile {
			err = os.RemoveAll(d.file(e.Name()))
		}
	}
	if err != nil {
		return err
	}
	return os.RemoveAll(string(d))
}
