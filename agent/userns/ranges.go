package userns

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/idmap"
)

// fileVersion is the format of the file of a task.
const fileVersion = 1

type rangeFile struct {
	Version int       `json:"version"`
	Map     idmap.Map `json:"map"`
}

// Ranges gives tasks ranges of a pool, and stores each in a file. A range outlives a reboot, because the snapshot of a
// created container has its ids. Calls for different tasks may run concurrently.
type Ranges struct {
	dir  string
	pool Pool

	mu     sync.Mutex // guards byTask
	byTask map[id.ID]idmap.Map
}

// OpenRanges reads the ranges in dir, which need not exist. It ignores a damaged file, so that the node's other tasks run: the
// task of that file cannot start.
func OpenRanges(dir string, pool Pool) (*Ranges, error) {
	r := &Ranges{dir: dir, pool: pool, byTask: map[id.ID]idmap.Map{}}
	err := r.inDir(func(root *os.Root) error {
		entries, err := fs.ReadDir(root.FS(), ".")
		if err != nil {
			return err
		}
		for _, e := range entries {
			task, err := id.Parse(e.Name())
			if err != nil { // an interrupted write has left it
				_ = root.Remove(e.Name())
				continue
			}
			data, err := durable.ReadFile(root, e.Name())
			if err != nil {
				return err
			}
			if f := (rangeFile{}); json.Unmarshal(data, &f) == nil && f.Version == fileVersion && len(f.Map) > 0 {
				r.byTask[task] = f.Map
			}
		}
		return nil
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the user ids of the containers: %w", err)
	}
	return r, nil
}

func (r *Ranges) inDir(f func(*os.Root) error) error {
	root, err := os.OpenRoot(r.dir)
	if err != nil {
		return err
	}
	return errors.Join(f(root), root.Close())
}

// Of returns the ids of a task, or nil if it has no range.
func (r *Ranges) Of(task id.ID) idmap.Map {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byTask[task]
}

// Allocate returns the ids of a task, and chooses them if it has none. Besides the first LowIDs, the container gets those in named.
func (r *Ranges) Allocate(task id.ID, named []uint32) (idmap.Map, error) {
	if m := r.Of(task); m != nil {
		return m, nil
	}
	high := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(named))), func(x uint32) bool { return x < LowIDs })
	if len(high) > MaxHighIDs {
		return nil, fmt.Errorf("%d users and groups above %d: at most %d: %w", len(high), LowIDs-1, MaxHighIDs, errdefs.ErrInvalidArgument)
	}
	m, err := r.reserve(task, high)
	if err != nil {
		return nil, err
	}
	if err := r.write(task, m); err != nil {
		return nil, errors.Join(fmt.Errorf("store the user ids of the container: %w", err), r.Release(task))
	}
	return m, nil
}

// reserve chooses at random, so that a new task rarely gets the ids of one that has just ended.
func (r *Ranges) reserve(task id.ID, high []uint32) (idmap.Map, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	taken := slices.Collect(maps.Values(r.byTask))
	count := r.pool.ranges()
	for start, i := rand.Uint32N(count), uint32(0); i < count; i++ {
		first := r.pool.First + (start+i)%count*rangeSize
		if slices.ContainsFunc(taken, func(m idmap.Map) bool { return max(first, m.Root())-min(first, m.Root()) < rangeSize }) {
			continue
		}
		m, next := idmap.Map{{Host: first, Size: LowIDs}}, first+LowIDs
		for _, x := range high {
			m, next = append(m, idmap.Extent{Container: x, Host: next, Size: 1}), next+1
		}
		r.byTask[task] = m
		return m, nil
	}
	return nil, fmt.Errorf("the user namespaces of %d containers take all ids of this node; see --userns-ids of the daemon: %w", len(taken), errdefs.ErrResourceExhausted)
}

func (r *Ranges) write(task id.ID, m idmap.Map) error {
	data, err := json.Marshal(rangeFile{Version: fileVersion, Map: m})
	if err := errors.Join(err, os.MkdirAll(r.dir, 0o700)); err != nil {
		return err
	}
	return r.inDir(func(root *os.Root) error { return durable.WriteFile(root, task.String(), data) })
}

// Release frees the range of a task whose processes have ended. It returns nil if the task has none.
func (r *Ranges) Release(task id.ID) error {
	// The removal need not be durable: a power failure ends all containers, and the next write syncs the directory.
	if err := r.inDir(func(root *os.Root) error { return root.Remove(task.String()) }); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("free the user ids of the container: %w", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.byTask, task)
	return nil
}
