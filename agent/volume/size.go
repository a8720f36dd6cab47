package volume

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/keylock"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// sizes measures volumes. Callers that wait for the same volume share one measurement.
type sizes struct {
	measure func(ctx context.Context, dir string) (int64, error)
	locks   keylock.Locks // by directory

	mu   sync.Mutex // guards last; held for memory only
	last map[string]measured
}

// A measured size is kept for sizeKept, which is longer than any caller waits.
type measured struct {
	size  int64
	ended time.Time
}

const sizeKept = 2 * time.Minute

// of returns the size of the data in a directory. It is the newest one that was measured while the caller waited.
func (s *sizes) of(ctx context.Context, dir string) (int64, error) {
	asked := time.Now()
	leave, err := s.locks.Lock(ctx, dir)
	if err != nil {
		return 0, err
	}
	defer leave()
	s.mu.Lock()
	last := s.last[dir]
	s.mu.Unlock()
	if last.ended.After(asked) {
		return last.size, nil
	}
	size, err := s.measure(ctx, dir)
	if err != nil {
		return 0, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.last, func(_ string, m measured) bool { return time.Since(m.ended) > sizeKept })
	s.last[dir] = measured{size, time.Now()}
	return size, nil
}

// Limits of a measurement, whose memory does not depend on the number of files. It reads namesAtOnce names of each open directory
// at a time. It does not count directories that are nested more than maxDepth times.
const (
	namesAtOnce = 128
	maxDepth    = 128
)

// diskUsage returns the space that the files below dir take, in bytes. It counts a file with several links once, if all of
// them are below dir.
func diskUsage(ctx context.Context, dir string) (int64, error) {
	size, err := measureDir(ctx, dir)
	return int64(size.Bytes), err //nolint:gosec // the size of a disk
}

// measureDir also counts the files. With an error, it returns what it has counted until then.
func measureDir(ctx context.Context, dir string) (exec.DiskSize, error) {
	return walk(ctx, dir, func(string, int, *unix.Stat_t) error { return nil })
}

// A visitor gets each file and directory of a walk. An error ends the walk.
type visitor func(name string, depth int, st *unix.Stat_t) error

// walk is measureDir with a visitor.
func walk(ctx context.Context, dir string, visit visitor) (size exec.DiskSize, err error) {
	root, err := os.Open(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return size, nil
	}
	if err != nil {
		return size, err
	}
	defer root.Close()
	var st unix.Stat_t
	if err := unix.Fstat(int(root.Fd()), &st); err != nil { //nolint:gosec // a file descriptor
		return size, &fs.PathError{Op: "stat", Path: dir, Err: err}
	}
	u := usage{ctx: ctx, visit: visit, bytes: float64(st.Blocks * blockSize)}
	err = u.add(root, 1)
	return exec.DiskSize{Bytes: uint64(math.Round(u.bytes)), Files: u.files}, err
}

// DiskObjects returns the volumes whose data is in the directory of the volumes. It leaves out those with a damaged record.
func (m *Manager) DiskObjects(ctx context.Context) (all []exec.DiskObject, err error) {
	names, err := m.names()
	for _, name := range names {
		v, err := m.describe(ctx, name, false)
		if err != nil || v.GetOptions()["device"] != "" { // a file server can hang
			continue
		}
		about := &dispatchv1.DiskObject{Kind: dispatchv1.DiskObject_KIND_VOLUME, Volume: name}
		if tasks := v.GetTasks(); len(tasks) > 0 {
			about.Task = tasks[0]
		}
		measure := func(ctx context.Context) (exec.DiskSize, error) { return measureDir(ctx, v.GetPath()) }
		all = append(all, exec.DiskObject{About: about, Dir: v.GetPath(), Measure: measure})
	}
	return all, err
}

// blockSize is the unit of Stat_t.Blocks on every file system.
const blockSize = 512

// usage is the sum of a measurement. bytes has fractions, because each link of a file adds its part.
type usage struct {
	ctx   context.Context //nolint:containedctx // that of the measurement
	visit visitor
	bytes float64
	files uint64
}

// add adds the files in a directory. Containers can delete files and directories at any time.
func (u *usage) add(dir *os.File, depth int) error {
	for {
		names, err := dir.Readdirnames(namesAtOnce)
		for _, name := range names {
			if err := errors.Join(u.ctx.Err(), u.addFile(dir, name, depth)); err != nil {
				return err
			}
		}
		switch {
		case errors.Is(err, io.EOF), errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		}
	}
}

// addFile adds a file, or a directory with its files. It follows no link.
func (u *usage) addFile(dir *os.File, name string, depth int) error {
	var st unix.Stat_t
	err := unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW) //nolint:gosec // a file descriptor
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return &fs.PathError{Op: "stat", Path: name, Err: err}
	}
	if err := u.visit(name, depth, &st); err != nil {
		return err
	}
	u.files++
	if st.Mode&unix.S_IFMT != unix.S_IFDIR {
		u.bytes += float64(st.Blocks*blockSize) / float64(max(1, st.Nlink))
		return nil
	}
	u.bytes += float64(st.Blocks * blockSize)
	if depth == maxDepth {
		return nil
	}
	fd, err := unix.Openat(int(dir.Fd()), name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0) //nolint:gosec // as above
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {             // replaced in the meantime
		return nil
	}
	if err != nil {
		return &fs.PathError{Op: "open", Path: name, Err: err}
	}
	below := os.NewFile(uintptr(fd), name)
	defer below.Close()
	return u.add(below, depth+1)
}
