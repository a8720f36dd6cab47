package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// maxDepth limits the levels of directories, because each takes open files. With more, the snapshot fails.
const maxDepth = 256

var errTooDeep = fmt.Errorf("more than %d levels of directories: remove the deepest ones", maxDepth)

// An entry is one name in an open directory. No operation on it follows a link.
type entry struct {
	dir  int
	name string
}

func entryIn(dir *os.File, name string) entry { return entry{int(dir.Fd()), name} }

func fdPath(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

// path is for the calls that take no directory.
func (e entry) path() string { return fdPath(e.dir) + "/" + e.name }

func (e entry) stat(s *unix.Stat_t) error {
	return unix.Fstatat(e.dir, e.name, s, unix.AT_SYMLINK_NOFOLLOW)
}

func (e entry) open(flags int) (*os.File, error) {
	fd, err := unix.Openat(e.dir, e.name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), e.name), nil
}

// find opens the file that had the status s without access to its content, and updates s.
func (e entry) find(s *unix.Stat_t) (*os.File, error) {
	f, err := e.open(unix.O_PATH)
	if err != nil {
		return nil, err
	}
	was := *s
	if err = unix.Fstat(int(f.Fd()), s); err == nil && (inodeOf(s) != inodeOf(&was) || kindOf(s) != kindOf(&was)) {
		err = errChanged
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func kindOf(s *unix.Stat_t) uint32 { return s.Mode & unix.S_IFMT }

// eachName calls f for the names in a directory, with constant memory.
func eachName(ctx context.Context, dir *os.File, f func(name string) error) error {
	for {
		names, err := dir.Readdirnames(256)
		if errors.Is(err, io.EOF) {
			return nil
		}
		for i := 0; err == nil && i < len(names); i++ {
			if err = ctx.Err(); err == nil {
				err = f(names[i])
			}
		}
		if err != nil {
			return err
		}
	}
}

// walk calls visit for a directory and all files below it. It leaves out those that disappear meanwhile.
func walk(ctx context.Context, dir string, visit func(entry, *unix.Stat_t) error) error {
	top, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer top.Close()
	return entryIn(top, ".").walk(ctx, 0, visit)
}

func (e entry) walk(ctx context.Context, depth int, visit func(entry, *unix.Stat_t) error) error {
	var s unix.Stat_t
	if err := e.stat(&s); err != nil {
		return err
	}
	if err := visit(e, &s); err != nil || kindOf(&s) != unix.S_IFDIR {
		return err
	}
	if depth > maxDepth {
		return errTooDeep
	}
	dir, err := e.open(unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer dir.Close()
	return eachName(ctx, dir, func(name string) error {
		if err := entryIn(dir, name).walk(ctx, depth+1, visit); !isChange(err) {
			return err
		}
		return nil
	})
}

// A fileError is an error with the path of its file.
type fileError struct {
	path string
	err  error
}

func (e *fileError) Error() string { return fmt.Sprintf("file %.200q: %v", e.path, e.err) }

func (e *fileError) Unwrap() error { return e.err }

// atFile adds a path to an error, unless it has one or is about the whole disk.
func atFile(path string, err error) error {
	if _, has := errors.AsType[*fileError](err); has || errors.Is(err, ErrNoSpace) {
		return err
	}
	return &fileError{path, err}
}
