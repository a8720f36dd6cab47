// Package guard ends the containers of exclusive services when the lease of their node ends.
//
// Each such container has a guard: a process that needs neither the daemon nor the container runtime (see package
// guardinit). The [Manager] starts the guards, and writes the end of the lease into a file for each of them, whenever
// the managers confirm a heartbeat of this node. If they do not, the guard sends the stop signal, and later ends with all
// processes of the container. The managers start a successor only after that, see package manager/exclusive.
//
// The runtime (agent/containerd) starts a guard before its container, and the worker ends it before it reports the end of
// the task. The files are in the run directory, which a reboot empties.
//
// Invariants: only a lease from a confirmed heartbeat postpones the end of a container, and only if the task is
// assigned to this node and was created after the last end of the node's leases. The time of a heartbeat is that at
// which it was sent. After such an end, no container starts until all those of before have ended.
package guard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/detached"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/guard/guardinit"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/keylock"
	"github.com/skep-project/skep/internal/taskstate"
)

// Config configures a Manager. RunDir, OutputFile and Log are required.
type Config struct {
	// RunDir is the run directory of the daemon.
	RunDir string
	// Program is the program that has the guard. Empty means this program.
	Program string
	// OutputFile is the absolute path of the file for errors of the guards.
	OutputFile string
	// CgroupPath is the cgroup of the guards with cgroup v2. Empty means the daemon's.
	CgroupPath string
	// Log receives the log records.
	Log *slog.Logger
}

// A Manager starts, renews and ends the guards of this host. It implements [exec.Guards].
type Manager struct {
	cfg   Config
	dir   string
	locks keylock.Locks // by task, while its guard starts or ends

	finding sync.Mutex      // guards unknown
	unknown map[id.ID]error // see findGuards

	mu      sync.Mutex // guards the fields below; held for memory only
	lease   exec.Lease // the newest one
	guards  map[id.ID]*guard
	changed chan struct{} // closed and replaced with each lease
}

// A guard is the guard of one task.
type guard struct {
	index   uint64 // createdIndex of the task
	page    *page
	process *detached.Process // nil if it has ended under an earlier daemon
	gone    bool              // the process has ended, as far as it is known
	// ended is the uptime at which the lease has ended although the page has a later time: the managers have given up the
	// task, or the lease was renewed too late. 0: the page is right.
	ended time.Duration
}

var _ exec.Guards = (*Manager)(nil)

// New returns a Manager with the guards that an earlier daemon has started. If one of them cannot be read, New returns no
// error, because the node can have other services. Then only the containers of exclusive services wait.
func New(cfg Config) (*Manager, error) {
	if cfg.Program == "" {
		self, err := os.Executable()
		if err != nil {
			return nil, fmt.Errorf("guards: %w", err)
		}
		cfg.Program = self
	}
	m := &Manager{cfg: cfg, dir: filepath.Join(cfg.RunDir, "guards"), guards: make(map[id.ID]*guard), unknown: make(map[id.ID]error), changed: make(chan struct{})}
	entries, err := os.ReadDir(m.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("guards: %w", err)
	}
	for _, e := range entries {
		if task, err := id.Parse(e.Name()); err == nil {
			m.unknown[task] = nil
		}
	}
	for task, err := range m.findGuards() {
		m.cfg.Log.Warn("reading the guard of a container failed, no container of an exclusive service starts until that works",
			slog.String("task", task.String()), slog.Any("err", err))
	}
	return m, nil
}

// find returns a guard that an earlier daemon has started. Without a complete lease file its task has no container. An
// error means that it is not known whether the guard runs.
func (m *Manager) find(task id.ID) (*guard, error) {
	p, err := openPage(m.leaseFile(task), false)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errIncomplete) {
		return &guard{}, nil
	}
	if err != nil {
		return nil, err
	}
	g := &guard{page: p, index: p.read(guardinit.Index)}
	if pid := int(p.read(guardinit.Guard)); pid != 0 { //nolint:gosec // written by launch
		g.process, err = openProcess(pid, m.Namespace(task))
	}
	if err != nil {
		p.close()
		return nil, err
	}
	return g, nil
}

// openProcess opens the guard with a PID namespace. It returns nil if the guard has ended.
func openProcess(pid int, namespace string) (*detached.Process, error) {
	process, err := detached.Open(pid)
	if err != nil {
		return nil, ignoreEnded(err)
	}
	// Another process can have the id of a guard that has ended. It is in another namespace, because the mount keeps
	// that of the guard.
	own, ownErr := os.Stat(namespace)
	its, err := os.Stat(namespaceOf(pid))
	if err = errors.Join(ignoreEnded(ownErr), ignoreEnded(err)); err != nil || own == nil || its == nil || !os.SameFile(own, its) {
		process.Release()
		return nil, err
	}
	return process, nil
}

// ignoreEnded drops the errors that the kernel returns for a process that has ended. The id can belong to a thread
// now.
func ignoreEnded(err error) error {
	if errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EINVAL) {
		return nil
	}
	return err
}

func namespaceOf(pid int) string { return fmt.Sprintf("/proc/%d/ns/pid", pid) }

func (m *Manager) taskDir(task id.ID) string { return filepath.Join(m.dir, task.String()) }

func (m *Manager) leaseFile(task id.ID) string { return filepath.Join(m.taskDir(task), "lease") }

// Namespace implements [exec.Guards].
func (m *Manager) Namespace(task id.ID) string { return filepath.Join(m.taskDir(task), "namespace") }

// Renew applies the lease that the managers have given this node. assigned reports whether a task is assigned to
// the node; the others keep their former lease. Renew kills the containers of tasks that the managers have given up.
func (m *Manager) Renew(l exec.Lease, assigned func(task id.ID) bool) {
	m.findGuards()
	for task, stop := range m.renew(l, assigned) {
		if err := m.showLease(task, stop); err != nil && !errors.Is(err, fs.ErrNotExist) { // its guard may have ended meanwhile
			m.cfg.Log.Warn("showing a container its new lease failed, it sees the former one", slog.String("task", task.String()), slog.Any("err", err))
		}
	}
}

// renew is Renew without the files for the containers. It returns the ends of the leases that it has postponed.
func (m *Manager) renew(l exec.Lease, assigned func(task id.ID) bool) map[id.ID]time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case l.Ended < m.lease.Ended:
		return nil // a late message: this lease has ended
	case l.Ended > m.lease.Ended, l.Stop > m.lease.Stop:
		// If the clock of this host stood still, a lease that has ended can seem to be longer than the new one.
		m.lease = l
	}
	renewed := make(map[id.ID]time.Duration)
	for task, g := range m.guards {
		switch {
		case g.process == nil:
		case g.index <= m.lease.Ended:
			g.ended = cmp.Or(g.ended, exec.Uptime())
			if err := g.process.Signal(syscall.SIGKILL); err != nil {
				m.cfg.Log.Warn("killing a container whose lease has ended failed, its guard ends it", slog.String("task", task.String()), slog.Any("err", err))
			}
		case g.page.stop() < m.lease.Stop && assigned(task):
			former := g.page.stop()
			if g.page.renew(m.lease, exec.Uptime) {
				g.ended = cmp.Or(g.ended, former)
			}
			if g.page.stop() > former {
				renewed[task] = m.lease.Stop
			}
		}
	}
	close(m.changed)
	m.changed = make(chan struct{})
	return renewed
}

// leastLease is the least time that a new container has until its stop signal.
const leastLease = time.Second

// errGivenUp rejects a task that the managers have replaced, or will replace.
var errGivenUp = taskstate.Reject(errors.New("the managers have given up this task, because its node was lost"))

// Start implements [exec.Guards].
func (m *Manager) Start(ctx context.Context, task id.ID, createdIndex uint64) error {
	for other, err := range m.findGuards() { // its container can be from the same slot
		return fmt.Errorf("read the guard of task %s: %w", other, err)
	}
	leave, err := m.locks.Lock(ctx, task.String())
	if err != nil {
		return err
	}
	defer leave()
	for {
		m.mu.Lock()
		g, lease, changed := m.guards[task], m.lease, m.changed
		m.mu.Unlock()
		switch {
		case createdIndex <= lease.Ended:
			return errGivenUp
		case g.runs():
			return nil
		case exec.Uptime()+leastLease < lease.Stop:
			waited, err := m.awaitGivenUp(ctx, lease.Ended)
			if err != nil {
				return err
			}
			if waited {
				continue // the lease can have changed
			}
			return m.replace(ctx, task, createdIndex, lease)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for a lease from the managers: %w", ctx.Err())
		case <-changed:
		}
	}
}

// runs reports whether the guard has not ended. The caller holds the lock of the task.
func (g *guard) runs() bool {
	if g == nil || g.process == nil {
		return false
	}
	ended, _ := g.process.EndsWithin(0) // after an error it may run
	return !ended
}

// Runs implements [exec.Guards].
func (m *Manager) Runs(ctx context.Context, task id.ID) bool {
	leave, err := m.locks.Lock(ctx, task.String())
	if err != nil {
		return true // not known
	}
	defer leave()
	m.mu.Lock()
	g := m.guards[task]
	m.mu.Unlock()
	return g.runs()
}

// replace starts a guard after the remains of a former one were removed. The caller holds the lock of the task.
func (m *Manager) replace(ctx context.Context, task id.ID, createdIndex uint64, lease exec.Lease) error {
	if _, err := m.end(ctx, task); err != nil {
		return err
	}
	g, err := m.launch(ctx, task, createdIndex, lease)
	if err != nil {
		return fmt.Errorf("start the guard of the container: %w", errors.Join(err, m.clear(task)))
	}
	if !m.add(task, g) {
		_, err := m.end(ctx, task)
		return errors.Join(errGivenUp, err)
	}
	return nil
}

// add adds a started guard, with the newest lease. It returns false if the managers have given up its task meanwhile.
func (m *Manager) add(task id.ID, g *guard) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.guards[task] = g
	if g.index <= m.lease.Ended {
		return false
	}
	g.page.setLease(m.lease.Stop, m.lease.Kill)
	return true
}

// SetProcess implements [exec.Guards].
func (m *Manager) SetProcess(task id.ID, pid uint32, stop syscall.Signal) error {
	inner, err := innerPID(pid)
	if err != nil {
		return fmt.Errorf("process %d in the namespace of its guard: %w", pid, err)
	}
	if err := m.setProcess(task, inner, stop); err != nil {
		return err
	}
	return m.show(task, processFile, strconv.FormatUint(inner, 10))
}

func (m *Manager) setProcess(task id.ID, inner uint64, stop syscall.Signal) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	g := m.guards[task]
	if g == nil || g.process == nil {
		return fmt.Errorf("the guard of task %s has ended: %w", task, exec.ErrGone)
	}
	g.page.write(guardinit.Signal, uint64(stop)) //nolint:gosec // signals are positive
	g.page.write(guardinit.Process, inner)
	return nil
}

// innerPID returns the id of a process in its own PID namespace.
func innerPID(pid uint32) (uint64, error) {
	p, err := procfs.NewProc(int(pid))
	if err != nil {
		return 0, err
	}
	status, err := p.NewStatus()
	if err != nil {
		return 0, err
	}
	if len(status.NSpids) < 2 {
		return 0, errors.New("it is in no namespace of its own")
	}
	return status.NSpids[len(status.NSpids)-1], nil
}

// End implements [exec.Guards].
func (m *Manager) End(ctx context.Context, task id.ID) (time.Time, error) {
	if err := m.findGuards()[task]; err != nil {
		return time.Time{}, fmt.Errorf("read the guard of task %s: %w", task, err)
	}
	m.mu.Lock()
	exists := m.guards[task] != nil
	m.mu.Unlock()
	if !exists {
		return time.Time{}, nil
	}
	leave, err := m.locks.Lock(ctx, task.String())
	if err != nil {
		return time.Time{}, err
	}
	defer leave()
	return m.end(ctx, task)
}

// end is End for a caller that holds the lock of the task.
func (m *Manager) end(ctx context.Context, task id.ID) (leaseEnd time.Time, err error) {
	m.mu.Lock()
	g := m.guards[task]
	m.mu.Unlock()
	if g == nil {
		return time.Time{}, nil
	}
	if g.process != nil {
		if err := g.process.Signal(syscall.SIGKILL); err != nil {
			return time.Time{}, fmt.Errorf("end the guard of task %s: %w", task, err)
		}
		// The kernel ends the guard after all other processes of its namespace.
		if err := g.process.Wait(ctx); !errors.Is(err, detached.ErrEnded) {
			return time.Time{}, fmt.Errorf("end the processes of task %s: %w", task, err)
		}
	}
	if g.page != nil {
		leaseEnd = time.Now().Add(m.stopOf(g) - exec.Uptime())
	}
	if err := m.clear(task); err != nil {
		return time.Time{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.guards, task)
	if g.process != nil {
		g.process.Release()
	}
	if g.page != nil {
		g.page.close()
	}
	return leaseEnd, nil
}

// stopOf returns the uptime at which the lease of a container ends or has ended.
func (m *Manager) stopOf(g *guard) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return cmp.Or(g.ended, g.page.stop())
}

// clear removes the files of a guard that has ended.
func (m *Manager) clear(task id.ID) error {
	err := unix.Unmount(m.Namespace(task), unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	if err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, fs.ErrNotExist) { // it can be mounted or not
		return fmt.Errorf("remove the namespace of task %s: %w", task, err)
	}
	if os.RemoveAll(m.taskDir(task)) == nil {
		return nil
	}
	return os.RemoveAll(m.taskDir(task)) // Renew can have added a file meanwhile, once
}
