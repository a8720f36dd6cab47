package volume

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// A content summarizes the files of a volume without reading them. Directories, sockets, owners and modes do not count,
// because many entrypoints set those up without storing any data.
type content struct {
	// Files is the number of links and of files that are not empty. Sum covers their names, inodes, sizes and times.
	Files uint64 `json:"files,omitempty"`
	Sum   uint64 `json:"sum,omitempty"`
	// Empty is the number of empty files. The runtime creates one for each file that it mounts in the volume.
	Empty uint64 `json:"empty,omitempty"`
}

// errMoreFiles ends a scan early.
var errMoreFiles = errors.New("the volume has more files")

// scan returns the content of a directory. It stops as soon as Files exceeds most.
func scan(ctx context.Context, dir string, most uint64) (c content, err error) {
	_, err = walk(ctx, dir, func(name string, depth int, st *unix.Stat_t) error {
		switch kind := st.Mode & unix.S_IFMT; {
		case kind == unix.S_IFREG && st.Size == 0:
			c.Empty++
		case kind == unix.S_IFREG, kind == unix.S_IFLNK, kind == unix.S_IFDIR && depth == maxDepth: // a deeper file is not seen
			sum := fnv.New64a()
			_, _ = fmt.Fprintln(sum, name, depth, st.Ino, st.Size, st.Mtim.Nano()) // a hash does not fail
			c.Files, c.Sum = c.Files+1, c.Sum+sum.Sum64()
		}
		if c.Files > most {
			return errMoreFiles
		}
		return nil
	})
	if errors.Is(err, errMoreFiles) {
		err = nil
	}
	return c, err
}

// hasData reports whether c has a file with data that does not come from the image.
func (c content) hasData(image content) bool {
	return c.Files > 0 && (c.Files != image.Files || c.Sum != image.Sum)
}

// scanSince returns the content of a volume, as far as a comparison with what the image has copied into it needs it. So
// the size of the image limits the work, however many files tasks have written.
func (m *Manager) scanSince(ctx context.Context, name string, r record) (content, error) {
	return scan(ctx, m.path(name, dataDir), r.Image.Files)
}

// isWritten reports whether a task has left files in a volume that differ from those of the image. A volume that
// cannot be read counts as written.
func (m *Manager) isWritten(ctx context.Context, name string, r record) bool {
	now, err := m.scanSince(ctx, name, r)
	return err != nil || now != r.Image && now != content{}
}

// isBare reports whether the directory of a volume has no entry at all.
func (m *Manager) isBare(name string) bool {
	dir, err := os.Open(m.path(name, dataDir))
	if err != nil {
		return false
	}
	defer dir.Close() // it was only read
	_, err = dir.Readdirnames(1)
	return errors.Is(err, io.EOF)
}

// recordImage stores the content that an image has just copied into a volume. The caller holds the lock of the volume.
func (m *Manager) recordImage(ctx context.Context, name string) error {
	r, err := m.read(name)
	if err != nil || r.Options["device"] != "" { // a file server is slow
		return err
	}
	copied, err := scan(ctx, m.path(name, dataDir), ^uint64(0))
	if err != nil || copied == r.Image {
		return err
	}
	r.Image = copied
	return m.write(name, r)
}
