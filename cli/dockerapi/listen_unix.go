//go:build unix

package dockerapi

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// probeTime limits the wait for another process at a socket.
const probeTime = time.Second

// maxPath is the length of the longest path that the kernel accepts for a socket.
const maxPath = len(unix.RawSockaddrUnix{}.Path) - 1

// Listen opens a unix socket for a Server. mode states who may connect. It replaces a socket at which no process
// listens, and no other file. It changes the umask of the process for a moment, so nothing else may create files
// at that time.
func Listen(path string, mode fs.FileMode) (net.Listener, error) {
	if len(path) > maxPath {
		return nil, fmt.Errorf("listen at %s: the path has %d characters, and a socket at most %d: choose a shorter one", path, len(path), maxPath)
	}
	c, err := net.DialTimeout("unix", path, probeTime)
	if err == nil {
		_ = c.Close() // it only showed that a process answers
		return nil, fmt.Errorf("another process listens at %s: choose another socket", path)
	}
	if !errors.Is(err, unix.ECONNREFUSED) && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("listen at %s: %w", path, err) // a busy process may listen there
	}
	switch info, err := os.Lstat(path); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, err
	case info.Mode().Type() != fs.ModeSocket:
		return nil, fmt.Errorf("listen at %s: the path exists and is no socket", path)
	default:
		if err := os.Remove(path); err != nil {
			return nil, fmt.Errorf("remove stale socket: %w", err)
		}
	}
	old := unix.Umask(int(fs.ModePerm &^ mode)) // creates the socket with its final mode, so that nobody else can connect before a chmod
	l, err := net.Listen("unix", path)
	unix.Umask(old)
	return l, err
}
