package snapshot

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/volumespec"
)

// ErrNoSpace means that a snapshot would take the reserve of its disk.
var ErrNoSpace = errors.New("too little disk space")

// A copy looks at its disk again after this much, because other programs write to it too.
const (
	bytesPerLook = 4 << 20
	filesPerLook = 256
)

// fileOverhead estimates the bytes of metadata for one file.
const fileOverhead = 8 << 10

// A disk keeps the reserve of the file system with a directory.
type disk struct {
	dir          string
	bytes, files int64 // what may be taken until the next look
}

func (d *disk) takeFile() error { return d.take(fileOverhead, 1) }

// take returns nil if the caller may use this much.
func (d *disk) take(bytes, files int64) error {
	if bytes > d.bytes || files > d.files {
		if err := d.check(bytes, files); err != nil {
			return err
		}
	}
	d.bytes, d.files = d.bytes-bytes, d.files-files
	return nil
}

// check returns an error unless the disk has this much above its reserve.
func (d *disk) check(bytes, files int64) error {
	const percent = volumespec.DiskReservePercent
	spareBytes, spareFiles, err := spare(d.dir, percent)
	switch {
	case err != nil:
		return err
	case bytes > spareBytes:
		return fmt.Errorf("%w: at least %s more are needed at %s, so that %d %% stay free",
			ErrNoSpace, units.BytesSize(float64(bytes-spareBytes)), filepath.Dir(d.dir), percent)
	case files > spareFiles:
		return fmt.Errorf("%w: less than %d %% of the inodes at %s would stay free", ErrNoSpace, percent, filepath.Dir(d.dir))
	}
	d.bytes, d.files = min(spareBytes, bytesPerLook), min(spareFiles, filesPerLook)
	return nil
}

// spare returns what a file system has free above a reserve. As df does, it leaves out the blocks that only root may use.
func spare(dir string, percent uint64) (bytes, files int64, err error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return 0, 0, fmt.Errorf("read the free space of %s: %w", dir, err)
	}
	bytes = (int64(s.Bavail) - int64((s.Blocks-s.Bfree+s.Bavail)*percent/100)) * s.Bsize
	if s.Files == 0 { // no fixed number, as with btrfs
		return bytes, filesPerLook, nil
	}
	return bytes, int64(s.Ffree) - int64(s.Files*percent/100), nil
}

// CriticalPercent is the free part of a disk below which its finished snapshots must go. One with reflinks grows with each
// write to its volume.
const CriticalPercent = volumespec.DiskReservePercent / 2

// IsDiskCritical reports whether less than CriticalPercent of the disk with a snapshot are free.
func IsDiskCritical(dir string) bool {
	bytes, files, err := spare(dir, CriticalPercent)
	return err == nil && min(bytes, files) < 0
}
