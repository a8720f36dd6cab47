package backuptask

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"syscall"
)

// A file is a regular file with its sizes in bytes, or a device.
type file struct {
	path        string
	size, holes int64
	// space is the share of this name in the data, which can have several hard links.
	space int64
	// isDevice is false for a whiteout of overlayfs, which each container may create.
	isDevice bool
}

// eachFile visits the regular files and the devices below dir. It skips those that a running service deletes meanwhile.
func eachFile(ctx context.Context, dir string, visit func(file) error) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil && (entry.Type().IsRegular() || entry.Type()&fs.ModeDevice != 0) {
			info, err = entry.Info()
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err := cmp.Or(err, ctx.Err()); err != nil || info == nil {
			return err
		}
		stat := info.Sys().(*syscall.Stat_t)
		if info.Mode()&fs.ModeDevice != 0 {
			isWhiteout := info.Mode()&fs.ModeCharDevice != 0 && stat.Rdev == 0
			return visit(file{path: path, isDevice: !isWhiteout})
		}
		data := min(stat.Size, stat.Blocks*512)
		return visit(file{path: path, size: stat.Size, holes: stat.Size - data, space: data / max(1, int64(stat.Nlink))})
	})
}

func diskSpace(dir string) (free, total int64, err error) {
	var disk syscall.Statfs_t
	err = syscall.Statfs(dir, &disk)
	free, total = usableSpace(&disk)
	return free, total, err
}

// usableSpace leaves out the blocks that only root may use, as df and a snapshot do.
func usableSpace(disk *syscall.Statfs_t) (free, total int64) {
	return int64(disk.Bavail) * int64(disk.Bsize), int64(disk.Blocks-disk.Bfree+disk.Bavail) * int64(disk.Bsize)
}
