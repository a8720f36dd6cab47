package snapshot

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

const (
	bufferSize = 256 << 10
	// cloneSize is the most that one call clones. The kernel blocks the writers of the file meanwhile, and no limit interrupts it.
	cloneSize = 64 << 20
	// noCopyOnWrite is FS_NOCOW_FL of linux/fs.h.
	noCopyOnWrite = 0x00800000
)

var errNoReflinks = errors.New("the file system has no reflinks")

// copyContent copies the data of a regular file. lasting is true if a later pass may keep the copy.
func (t *tree) copyContent(ctx context.Context, f *file, found *os.File, to entry, size int64, lasting bool) error {
	target, err := to.open(unix.O_RDWR | unix.O_CREAT)
	if err != nil {
		return err
	}
	defer target.Close()
	fd, err := unix.Open(fdPath(int(found.Fd())), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOATIME|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	source := os.NewFile(uintptr(fd), found.Name())
	defer source.Close()
	if lasting { // a write through mmap changes the time of the file only if its page is clean
		if err := unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT); err != nil {
			return err
		}
	}
	if f.written == 0 {
		if err := t.clone(ctx, int(target.Fd()), fd, size); !errors.Is(err, errNoReflinks) {
			return err
		}
		if err := t.measure(ctx); err != nil {
			return err
		}
	}
	f.written, err = t.copyData(ctx, target, source, size, f.written > 0)
	return err
}

// clone makes an empty file share the data of another one.
func (t *tree) clone(ctx context.Context, to, from int, size int64) error {
	for at := int64(0); at < size && ctx.Err() == nil; at += cloneSize {
		part := unix.FileCloneRange{Src_fd: int64(from), Src_offset: uint64(at), Dest_offset: uint64(at)} // up to the end
		if size-at > cloneSize {
			part.Src_length = cloneSize
		}
		err := unix.IoctlFileCloneRange(to, &part)
		if errors.Is(err, unix.EINVAL) && at == 0 && matchCopyOnWrite(to, from) {
			err = unix.IoctlFileCloneRange(to, &part)
		}
		switch {
		case err == nil:
			t.measured = true
		case isShorter(from, size):
			return errChanged
		case at == 0:
			return errNoReflinks
		case errors.Is(err, unix.EINVAL): // it was shorter for a moment
			return errChanged
		default:
			return err
		}
	}
	return ctx.Err()
}

func isShorter(fd int, size int64) bool {
	var s unix.Stat_t
	return unix.Fstat(fd, &s) == nil && s.Size < size
}

// matchCopyOnWrite copies the effect of "chattr +C", which is common for databases. btrfs clones only between equal files.
func matchCopyOnWrite(to, from int) bool {
	flags, err := unix.IoctlGetUint32(from, unix.FS_IOC_GETFLAGS)
	return err == nil && unix.IoctlSetPointerInt(to, unix.FS_IOC_SETFLAGS, int(flags&noCopyOnWrite)) == nil
}

// measure returns an error, before any data are written, if the disk has no room for all of them.
func (t *tree) measure(ctx context.Context) error {
	if t.measured || t.pass > 1 {
		return nil
	}
	t.measured = true
	var size int64
	err := walk(ctx, t.from, func(_ entry, s *unix.Stat_t) error {
		size += min(s.Blocks*512, s.Size) / max(1, int64(s.Nlink))
		return nil
	})
	if err != nil {
		return err
	}
	return t.disk.check(size, 0)
}

// copyData copies a file with its holes, and returns the size of the rest. update is true if to has an earlier copy.
func (t *tree) copyData(ctx context.Context, to, from *os.File, size int64, update bool) (written int64, err error) {
	if err := to.Truncate(size); err != nil {
		return 0, err
	}
	for at := int64(0); at < size; {
		begin, end, err := nextData(from, at, size)
		if err == nil && update && begin > at {
			err = unix.Fallocate(int(to.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, begin-at)
		}
		for at = begin; err == nil && at < end; at += bufferSize {
			if err = ctx.Err(); err == nil {
				err = t.copyBlock(to, from, at, min(bufferSize, end-at), update)
			}
		}
		if err != nil {
			return 0, err
		}
		at, written = end, written+end-begin
	}
	return written, nil
}

// nextData returns the first range with data between at and size. Without one, it returns size twice.
func nextData(f *os.File, at, size int64) (begin, end int64, err error) {
	if begin, err = f.Seek(at, unix.SEEK_DATA); err == nil {
		end, err = f.Seek(begin, unix.SEEK_HOLE)
	}
	if errors.Is(err, unix.ENXIO) {
		return size, size, nil
	}
	return min(begin, size), min(max(end, begin+1), size), err
}

// copyBlock writes no block that the copy already has, because the kernel delays a program that writes much.
func (t *tree) copyBlock(to, from *os.File, at, size int64, update bool) error {
	block, old := t.buffers[0][:size], t.buffers[1][:size]
	if _, err := from.ReadAt(block, at); errors.Is(err, io.EOF) {
		return errChanged
	} else if err != nil {
		return err
	}
	if update {
		if _, err := to.ReadAt(old, at); err != nil || bytes.Equal(block, old) {
			return err
		}
	}
	if err := t.disk.take(size, 0); err != nil {
		return err
	}
	_, err := to.WriteAt(block, at)
	return err
}
