// Package csi mounts cluster volumes on this node through the node plugins of CSI drivers, and passes the leader's calls to
// controller plugins. The worker gives a [Manager] its tasks and attachments, and controls containers through [Manager.Task].
//
// A volume is published once on a node, when a task first needs it. The runtime binds that directory into each container, and
// gives plugins their rights. Package manager/clustervolume decides on attachments.
//
// Invariants:
//   - A volume is reported as mounted, and has a record on the disk, from before its first call until no mount is left.
//   - A volume is mounted only under an attachment that is ATTACHED and verified, and after the mount of a former one is gone.
//   - A container is created and started only on a mount that the host sees. The mount stays while the container has processes.
//   - Each volume has its own goroutine, and each access to a mount has a time limit.
//   - Directories are removed only if they are empty.
package csi

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"path/filepath"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/internal/wait"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// Config configures a Manager. Every field is required.
type Config struct {
	Cluster, Node id.ID
	// StateDir is the node's state directory. The manager creates "csi" there for the first node plugin.
	StateDir string
	// Boot identifies the current boot of the host.
	Boot []byte
	// Runtime runs the plugins and the users of volumes.
	Runtime exec.Runtime
	// Dial connects to the socket of the plugin that a task runs.
	Dial func(ctx context.Context, task id.ID) (net.Conn, error)
	// Mounts is [HostMounts], except in tests.
	Mounts Mounts
	Log    *slog.Logger
}

// A Manager has the plugins and cluster volumes of a node. Its methods are safe for concurrent use.
type Manager struct {
	cfg      Config
	dir      string        // without links, as in the mount table
	reported chan struct{} // see Changed
	sharing  chan struct{} // a lock for Mounts.Share

	mu      sync.Mutex    // guards the fields below, with their volumes, plugins and claims; held for memory only
	changed chan struct{} // closed and replaced at each change
	tasks   map[id.ID]exec.CSITask
	plugins map[string]*plugin // by driver
	volumes map[id.ID]*volume
	claims  map[id.ID]*claim // by task
	kept    map[id.ID]bool   // the tasks of plugins whose stop waits for unmounts
	killed  map[id.ID]string // the reason, by task
	lease   exec.Lease
	// hasAttachments is false until a manager has sent the attachments. Mounts that work stay meanwhile.
	hasAttachments bool
	stopping       bool // see StopWithHost
}

// New returns a manager with the records of the former daemon.
func New(cfg Config) (*Manager, error) {
	state, err := filepath.EvalSymlinks(cfg.StateDir)
	if err == nil {
		state, err = filepath.Abs(state)
	}
	if err != nil {
		return nil, fmt.Errorf("find the directory of cluster volumes: %w", err)
	}
	m := &Manager{
		cfg: cfg, dir: filepath.Join(state, "csi"), reported: make(chan struct{}, 1), sharing: make(chan struct{}, 1), changed: make(chan struct{}),
		plugins: map[string]*plugin{}, volumes: map[id.ID]*volume{}, claims: map[id.ID]*claim{}, kept: map[id.ID]bool{}, killed: map[id.ID]string{},
	}
	if err := m.load(); err != nil {
		return nil, fmt.Errorf("read the records of cluster volumes: %w", err)
	}
	return m, nil
}

// Run calls the node plugins until ctx ends. Mounts stay when it returns. The caller has called SetTasks before.
func (m *Manager) Run(ctx context.Context) {
	var all sync.WaitGroup
	defer all.Wait()
	m.await(ctx, func() bool {
		for _, p := range m.plugins {
			if !p.watched {
				p.watched = true
				all.Go(func() { m.watchPlugin(ctx, p) })
			}
		}
		for _, v := range m.volumes {
			if !v.hasWorker {
				v.hasWorker = true
				all.Go(func() { m.work(ctx, v) })
			}
		}
		return false
	})
}

// SetTasks sets the assigned tasks that run a plugin or mount a cluster volume. It never blocks.
func (m *Manager) SetTasks(tasks map[id.ID]exec.CSITask) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if maps.EqualFunc(tasks, m.tasks, exec.CSITask.Equal) {
		return
	}
	m.tasks = tasks
	maps.DeleteFunc(m.killed, func(task id.ID, _ string) bool { _, assigned := tasks[task]; return !assigned })
	for _, t := range tasks {
		if m.plugins[t.Node] == nil && volumespec.ValidateCSIDriver(t.Node) == nil {
			m.plugins[t.Node] = &plugin{driver: t.Node, fault: faultStarting}
		}
	}
	m.announce()
}

// SetAttachments sets all attachments of this node. It ignores those without valid ids and driver, and never blocks.
func (m *Manager) SetAttachments(list []*dispatchv1.AssignedAttachment) {
	assigned := make(map[id.ID]*dispatchv1.AssignedAttachment, len(list))
	for _, a := range list {
		if x := id.Of(a.GetVolume()); !x.IsZero() && !id.Of(a.GetId()).IsZero() && volumespec.ValidateCSIDriver(a.GetDriver()) == nil {
			assigned[x] = a
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hasAttachments = true
	for x := range assigned {
		if m.volumes[x] == nil {
			m.volumes[x] = &volume{id: x}
		}
	}
	for x, v := range m.volumes {
		if !proto.Equal(v.assigned, assigned[x]) {
			v.assign(assigned[x])
		}
		if v.interrupt != nil && m.mustUnmount(v) {
			v.interrupt()
		}
	}
	if len(m.volumes) > 0 {
		m.announce()
	}
}

// SetLease sets the lease of this node. Without one, no volume is mounted for an exclusive task: another host may have it by now.
func (m *Manager) SetLease(lease exec.Lease) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lease = lease; len(m.volumes) > 0 {
		m.wake()
	}
}

// container returns the controller of an existing container.
func (m *Manager) container(task id.ID) exec.Controller {
	return m.cfg.Runtime.Task(exec.Spec{Cluster: m.cfg.Cluster, Node: m.cfg.Node, Task: task})
}

// wake wakes the goroutines that wait for a change. The caller holds m.mu.
func (m *Manager) wake() {
	close(m.changed)
	m.changed = make(chan struct{})
}

// announce is wake for a change that the reports may show.
func (m *Manager) announce() {
	m.wake()
	wait.Notify(m.reported)
}

// update calls change under the lock, and announces the result.
func (m *Manager) update(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
	m.announce()
}

// locked calls f under the lock. The result is closed at the next change.
func (m *Manager) locked(f func()) <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
	return m.changed
}

// await calls done under the lock, now and after each change, until it returns true. It returns false if ctx ends before.
func (m *Manager) await(ctx context.Context, done func() bool) (ok bool) {
	for {
		changed := m.locked(func() { ok = done() })
		if ok {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-changed:
		}
	}
}

// awaitUntil is await with a deadline.
func (m *Manager) awaitUntil(ctx context.Context, deadline time.Time, done func() bool) bool {
	ctx, stop := context.WithDeadline(ctx, deadline)
	defer stop()
	return m.await(ctx, done)
}
