package installdir

import (
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Find returns the prefix of the installation on this host, or the prefix that a first installation gets.
func Find() Prefix {
	switch {
	case exists(Fallback.List()):
		return Fallback
	case exists(Usual.List()), !IsReadOnly(string(Usual)):
		return Usual
	}
	return Fallback
}

// IsReadOnly reports whether root cannot write to dir, or cannot create it, because of a read-only file system.
func IsReadOnly(dir string) bool {
	return errors.Is(unix.Access(Nearest(dir), unix.W_OK), unix.EROFS)
}

// Nearest returns dir if it exists, and otherwise its closest parent that exists. That parent is on the file system on which dir
// would be created.
func Nearest(dir string) string {
	for !exists(dir) && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
	}
	return dir
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
