package snapshot

import (
	"errors"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// namesPerRead is the number of names of a directory that a comparison has in memory.
const namesPerRead = 256

// lostAndFound is the directory that ext4 creates at its top. It says nothing about the data of a volume.
const lostAndFound = "lost+found"

// Resembles reports whether the files in the directory snapshot can be those of the directory volume. That is so if a file has the same
// path in both, or if the volume does not have any file. A file is any entry other than a directory.
// Directories and hidden files do not count, because names such as tmp and .gitkeep are everywhere.
// Contents do not count, because a database writes other bytes into its copy.
func Resembles(snapshot, volume string) (bool, error) {
	copied, err := os.Open(snapshot)
	if err != nil {
		return false, err
	}
	defer copied.Close()
	live, err := os.Open(volume)
	if err != nil {
		return false, err
	}
	defer live.Close()
	if shared, err := shareFile(copied, live); shared || err != nil {
		return shared, err
	}
	found, err := hasFile(live, 0)
	return !found, err
}

// shareFile reports whether a file has the same path below both directories.
func shareFile(copied, live *os.File) (bool, error) {
	return anyName(copied, func(name string) (bool, error) {
		liveDir, isLiveFile, err := openIfDir(entryIn(live, name))
		if liveDir != nil {
			defer liveDir.Close()
		} else if !isLiveFile {
			return false, err
		}
		copiedDir, isCopiedFile, err := openIfDir(entryIn(copied, name))
		if copiedDir == nil {
			return isLiveFile && isCopiedFile, err
		}
		defer copiedDir.Close()
		if isLiveFile {
			return false, nil
		}
		return shareFile(copiedDir, liveDir)
	})
}

// hasFile reports whether there is a file below dir, which is depth levels below the top. It assumes one below maxDepth.
func hasFile(dir *os.File, depth int) (bool, error) {
	if depth > maxDepth {
		return true, nil
	}
	found, err := anyName(dir, func(name string) (bool, error) {
		child, isFile, err := openIfDir(entryIn(dir, name))
		if child == nil {
			return isFile, err
		}
		defer child.Close()
		return hasFile(child, depth+1)
	})
	if errors.Is(err, unix.ENOENT) { // a container has removed the directory
		return false, nil
	}
	return found, err
}

// openIfDir opens an entry if it is a directory. If the entry does not exist or is a hidden file, all results are zero.
func openIfDir(e entry) (dir *os.File, isFile bool, err error) {
	dir, err = e.open(unix.O_RDONLY | unix.O_DIRECTORY)
	switch {
	case errors.Is(err, unix.ENOENT):
		return nil, false, nil
	case isNoDirectory(err):
		return nil, !strings.HasPrefix(e.name, "."), nil
	case err != nil:
		return nil, false, atFile(e.name, err)
	}
	return dir, false, nil
}

func isNoDirectory(err error) bool { return errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) }

// anyName reports whether test is true for a name in dir, other than lostAndFound.
func anyName(dir *os.File, test func(name string) (bool, error)) (bool, error) {
	for {
		names, err := dir.Readdirnames(namesPerRead)
		if errors.Is(err, io.EOF) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		for _, name := range names {
			if name == lostAndFound {
				continue
			}
			if found, err := test(name); found || err != nil {
				return found, err
			}
		}
	}
}
