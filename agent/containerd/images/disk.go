package images

import (
	"context"
	"fmt"

	"golang.org/x/sys/unix"
)

// DiskUsage returns the free and total bytes of the disk that holds images and the files
// of containers. Free is the space that a process without root rights can use.
func (s *Store) DiskUsage(ctx context.Context) (free, total uint64, err error) {
	fs, err := s.imageDisk(ctx)
	size := uint64(fs.Bsize) //nolint:gosec // a block size is positive
	return fs.Bavail * size, fs.Blocks * size, err
}

// FileUsage returns how many more files the same disk can hold, and how many in total. Both are 0 if its file system has no
// such limit.
func (s *Store) FileUsage(ctx context.Context) (free, total uint64, err error) {
	fs, err := s.imageDisk(ctx)
	return fs.Ffree, fs.Files, err
}

// scarcerUsage returns DiskUsage or FileUsage, of which the smaller part is free.
func (s *Store) scarcerUsage(ctx context.Context) (free, total uint64, err error) {
	fs, err := s.imageDisk(ctx)
	if float64(fs.Ffree)*float64(fs.Blocks) < float64(fs.Bavail)*float64(fs.Files) {
		return fs.Ffree, fs.Files, err
	}
	return fs.Bavail, fs.Blocks, err
}

// imageDisk returns the state of the file system that holds images and the files of containers.
func (s *Store) imageDisk(ctx context.Context) (fs unix.Statfs_t, err error) {
	root, err := s.runtime.ImageDir(ctx)
	if err != nil {
		return fs, err
	}
	if err := unix.Statfs(root, &fs); err != nil {
		return fs, fmt.Errorf("disk usage of images: %s: %w", root, err)
	}
	return fs, nil
}
