package snapshot

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// namesPerRead is the number of names of a directory that a comparison has in memory.
const namesPerRead = 256

// lostAndFound is the directory that ext4 creates at its top. It says nothing about the data of a volume.
const lostAndFound = "lost+found"

// Resembles reports whether the files in the directory snapshot can be those of the directory volume. That is so if a file has the same
// path in both, or if the volume, or a directory that both have, is empty in the volume.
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
	return dirsResemble(copied, live)
}

// dirsResemble reports whether both directories have an entry of the same name that matches, or live is empty.
func dirsResemble(copied, live *os.File) (bool, error) {
	matches, err := anyName(copied, func(name string) (bool, error) { return entriesResemble(entryIn(copied, name), entryIn(live, name)) })
	if matches || err != nil {
		return matches, err
	}
	hasNames, err := anyName(live, func(string) (bool, error) { return true, nil })
	if errors.Is(err, unix.ENOENT) { // a container has removed the directory
		return false, nil
	}
	return !hasNames, err
}

// entriesResemble looks into two directories, because "tar c /data" also has the name data if the volume has such a directory.
func entriesResemble(copied, live entry) (bool, error) {
	liveDir, err := live.open(unix.O_RDONLY | unix.O_DIRECTORY)
	switch {
	case errors.Is(err, unix.ENOENT):
		return false, nil
	case isNoDirectory(err):
		return true, nil
	case err != nil:
		return false, atFile(live.name, err)
	}
	defer liveDir.Close()
	copiedDir, err := copied.open(unix.O_RDONLY | unix.O_DIRECTORY)
	switch {
	case isNoDirectory(err):
		return false, nil
	case err != nil:
		return false, atFile(copied.name, err)
	}
	defer copiedDir.Close()
	return dirsResemble(copiedDir, liveDir)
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
