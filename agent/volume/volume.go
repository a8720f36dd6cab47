// Package volume manages the volumes of this host, which are directories that outlive the
// containers that use them.
//
// A volume is a directory below the directory of the [Manager]. It contains the data, a record
// (volume.json) and one file for each task that uses the volume. The record is written last,
// so a volume without a record does not exist yet. With driver options, another file system is
// mounted over the data, as Docker's local driver does.
//
// Package containerd mounts the data into containers. Managers list, create and remove volumes
// through the streams of package agent/streams. A [Mover] copies pinned volumes from one node to another.
//
// Invariants:
//   - A volume with a name is deleted only by Remove.
//   - An anonymous volume that its task has written is deleted only by Remove or by the limits of [Manager.Run], and
//     each such deletion is recorded first.
//   - No deletion reaches into a file system that an operator has mounted in a volume.
//   - The content of an image is copied into a volume completely or not at all, before a container
//     starts with it, and only if the volume is empty.
//   - No task and no move gets a pinned volume whose directory has lost its disk or its content, or has older data.
//   - A file system that the kernel mounts after its task has stopped waiting is unmounted at once. Until then the
//     volume is neither deleted nor given to a task.
//   - Containers can write to the data at any time. So the package accesses it only through
//     [os.Root], which follows no link out of the volume.
package volume

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/keylock"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The names in the directory of a volume.
const (
	dataDir    = "_data" // Docker's name
	tasksDir   = "tasks"
	recordFile = "volume.json"
)

// A Manager manages the volumes below one directory.
type Manager struct {
	dir     string
	locks   keylock.Locks // by name of the volume
	changed chan struct{} // capacity 1: the named volumes have changed
	lost    sync.Map      // the names of the pinned volumes that were refused because their data is missing
	sizes   sizes
	late    lateMounts
	// generations is not nil.
	generations *generations

	deletions deletions
	misplaced atomic.Pointer[[]*modelv1.MisplacedData]
	// These have capacity 1. The first two wake the loops of Run, and news is FindingsChanged.
	ended, suspectsChanged, news chan struct{}
	// freeSpace is the function with that name, except in tests.
	freeSpace func(dir string) (exec.DiskSize, error)
	// kernelMount is [unix.Mount], except in tests.
	kernelMount func(source, target, kind string, flags uintptr, data string) error
}

var _ exec.Volumes = (*Manager)(nil)

// New returns the manager of the volumes below dir, an absolute path. It creates dir with the
// first volume.
func New(dir string) *Manager {
	return &Manager{
		dir: dir, changed: make(chan struct{}, 1), kernelMount: unix.Mount, freeSpace: freeSpace, generations: newGenerations(),
		ended: make(chan struct{}, 1), suspectsChanged: make(chan struct{}, 1), news: make(chan struct{}, 1),
		deletions: deletions{dir: dir, file: make(chan struct{}, 1)},
		sizes:     sizes{measure: diskUsage, last: make(map[string]measured)},
	}
}

// path returns a path in the directory of a volume.
func (m *Manager) path(volume string, parts ...string) string {
	return filepath.Join(append([]string{m.dir, volume}, parts...)...)
}

// anonymous returns the name of a task's anonymous volume. As in Docker, it has 64 digits.
func anonymous(task id.ID, target string) string {
	sum := sha256.Sum256([]byte(task.String() + " " + filepath.Clean(target)))
	return hex.EncodeToString(sum[:])
}

// nameOf returns the name of a volume that a task uses.
func nameOf(task id.ID, v exec.Volume) string {
	if v.Name == "" {
		return anonymous(task, v.Target)
	}
	return v.Name
}

// Attach implements [exec.Volumes].
func (m *Manager) Attach(ctx context.Context, task id.ID, v exec.Volume) (string, error) {
	name := nameOf(task, v)
	if err := errors.Join(volumespec.ValidateName(name), volumespec.ValidateDriver("", v.Options), checkTeam(v)); err != nil {
		return "", taskstate.Reject(err)
	}
	err := m.attach(ctx, task, name, v)
	if errors.Is(err, taskstate.ErrRejected) {
		return "", taskstate.Reject(fmt.Errorf("volume %s: %w", name, err))
	}
	if err != nil {
		return "", fmt.Errorf("volume %s: %w", name, err)
	}
	if len(v.Beside) > 0 {
		wait.Notify(m.suspectsChanged)
	}
	return m.path(name, dataDir), nil
}

func (m *Manager) attach(ctx context.Context, task id.ID, name string, v exec.Volume) error {
	leave, err := m.locks.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer leave()
	r, err := m.open(name, v)
	if err == nil {
		err = os.WriteFile(m.path(name, tasksDir, task.String()), nil, 0o600)
	}
	if err != nil {
		return err
	}
	if err := m.mount(ctx, name, r.Options); err != nil { // the task must not keep the file system of a later one mounted
		return errors.Join(err, os.WriteFile(m.path(name, tasksDir, task.String()), []byte(endedTask), 0o600))
	}
	isFirstReplica := isUnpinned(v) && isWritingReplica(v) && (r.HadReplica == nil || !*r.HadReplica)
	if isFirstReplica {
		r.HadReplica = new(true)
	}
	if r.Unused || isFirstReplica {
		r.Unused = false
		defer wait.Notify(m.changed)
		if err := m.write(name, r); err != nil {
			return err
		}
	}
	if r.guardsData() {
		m.markUse(name)
	}
	return m.storeState(name)
}

// open returns the record of a volume. It creates the volume if it does not exist and the task does not
// expect data.
func (m *Manager) open(name string, v exec.Volume) (record, error) {
	r, err := m.read(name)
	switch {
	case errors.Is(err, fs.ErrNotExist) && (v.MustExist || v.Pin != nil && v.Pin.Used):
		return r, m.missing(name, m.path(name, recordFile)+" does not exist")
	case errors.Is(err, fs.ErrNotExist):
		r = record{CreatedAt: time.Now().UTC(), Anonymous: v.Name == "", Owner: ownerOf(v), Labels: v.Labels, Options: v.Options, Unused: v.Options["device"] != ""}
		if isUnpinned(v) {
			r.HadReplica = new(isWritingReplica(v))
		}
		if v.Pin != nil {
			return r, m.pin(name, &r, v.Pin.ID)
		}
		return r, m.create(name, r)
	case err != nil:
		return r, err
	}
	if err := m.changeOptions(name, &r, v); err != nil {
		return r, err
	}
	if err := checkTeamOptions(v.Team, r.Options); err != nil {
		return r, taskstate.Reject(fmt.Errorf("it exists on this node, and %w", err))
	}
	if v.Pin != nil {
		return r, m.checkPin(name, &r, *v.Pin)
	}
	if r.isKept() && v.Name != "" { // it must not expire under a service
		r.keepForGood()
		return r, m.write(name, r)
	}
	return r, nil
}

// Detach implements [exec.Volumes].
func (m *Manager) Detach(ctx context.Context, task id.ID) error {
	return m.forEach(ctx, task, m.release)
}

// forEach calls f for each volume that a task uses.
func (m *Manager) forEach(ctx context.Context, task id.ID, f func(ctx context.Context, name string, task id.ID) error) error {
	names, err := m.names()
	if err != nil {
		return err
	}
	var errs []error
	for _, name := range names {
		if !m.mayUse(task, name) {
			continue
		}
		if err := f(ctx, name, task); err != nil && (!errors.Is(err, fs.ErrNotExist) || m.mayUse(task, name)) { // Run can have renamed it
			errs = append(errs, fmt.Errorf("volume %s: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

// mayUse reports whether the file of a task in a volume may exist.
func (m *Manager) mayUse(task id.ID, name string) bool {
	_, err := os.Lstat(m.path(name, tasksDir, task.String()))
	return !errors.Is(err, fs.ErrNotExist)
}

// release ends the use of a volume by a task. After the last task it unmounts the volume, or deletes
// it if it is anonymous and has nothing to keep. The file of the task is removed last, so that the next call repeats an
// interrupted one.
func (m *Manager) release(ctx context.Context, name string, task id.ID) error {
	r, err := m.read(name)
	if err == nil && r.ID != "" && len(r.Options) == 0 {
		_ = m.recordEnd(ctx, name, task) // for a container without a known end; a full disk must not keep the task
		return m.removeUser(name, task)  // without the lock, which a move to another node can have for hours
	}
	if err == nil && r.isKeepable() {
		defer m.notifyEnded()
		if !m.isBare(name) { // Run decides, and can have the lock for a long measurement
			return m.removeUser(name, task)
		}
	}
	leave, err := m.locks.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer leave()
	users, err := m.users(name)
	if err != nil {
		return err
	}
	if slices.Equal(users, []id.ID{task}) {
		if err := m.releaseLast(name); err != nil {
			return err
		}
	}
	return m.removeUser(name, task)
}

func (m *Manager) removeUser(name string, task id.ID) error {
	if err := os.Remove(m.path(name, tasksDir, task.String())); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (m *Manager) releaseLast(name string) error {
	r, err := m.read(name)
	if err != nil {
		return err
	}
	if r.Anonymous {
		return m.delete(name, r)
	}
	return m.unmount(name, r.Options)
}

// notifyEnded tells Run that the task of an anonymous volume has ended.
func (m *Manager) notifyEnded() {
	wait.Notify(m.ended)
	wait.Notify(m.suspectsChanged)
}

// users returns the tasks that use a volume. Their containers exist, but may have ended.
func (m *Manager) users(name string) (tasks []id.ID, err error) {
	entries, err := os.ReadDir(m.path(name, tasksDir))
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if x, err := id.Parse(e.Name()); err == nil {
			tasks = append(tasks, x)
		}
	}
	return tasks, nil
}

// userExcept returns a task that uses a volume and is not in ended, or the zero id.
func (m *Manager) userExcept(name string, ended [][]byte) (id.ID, error) {
	users, err := m.users(name)
	for _, task := range users {
		if !slices.ContainsFunc(ended, func(b []byte) bool { return string(b) == string(task[:]) }) {
			return task, nil
		}
	}
	return id.ID{}, err
}

// runsWith reports whether a container with the volume may run. The file of a task has content after its end.
func (m *Manager) runsWith(name string) (bool, error) {
	users, err := m.users(name)
	for _, task := range users {
		info, err := os.Stat(m.path(name, tasksDir, task.String()))
		if err != nil || info.Size() == 0 {
			return true, err
		}
	}
	return false, err
}

// names returns the names of all volumes, sorted.
func (m *Manager) names() (names []string, err error) {
	entries, err := os.ReadDir(m.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list volumes: %w", err)
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") { // being deleted or received
			continue
		}
		if _, err := os.Stat(m.path(e.Name(), recordFile)); err == nil {
			names = append(names, e.Name())
		}
	}
	return names, nil
}
