package csi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
)

// Task returns the runtime's controller of a task. For a user of cluster volumes, Prepare and Start first wait for the mounts,
// without a time limit. For a node plugin, Shutdown first waits for the volumes that leave the node.
func (m *Manager) Task(spec exec.Spec) exec.Controller {
	spec.CSI = m
	c := m.cfg.Runtime.Task(spec)
	if len(spec.ClusterVolumes) > 0 {
		c = userController{c, m, spec}
	}
	if driver := spec.Template.GetContainer().GetCsiNode(); volumespec.ValidateCSIDriver(driver) == nil {
		c = newPluginController(c, m, spec.Task, driver)
	}
	return c
}

// DriverDir implements [exec.CSIDirs].
func (m *Manager) DriverDir(driver string) string { return filepath.Join(m.dir, driver) }

// VolumeDir implements [exec.CSIDirs].
func (m *Manager) VolumeDir(volume id.ID) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if v := m.volumes[volume]; v != nil && v.record != nil {
		return m.targetPath(v.record)
	}
	return ""
}

// share creates the directory of a driver on a shared mount.
func (m *Manager) share(driver string) error {
	m.sharing <- struct{}{}
	defer func() { <-m.sharing }()
	if err := cmp.Or(os.MkdirAll(m.DriverDir(driver), 0o750), m.cfg.Mounts.Share(m.dir)); err != nil {
		return fmt.Errorf("share %s with the node plugin: %w", m.DriverDir(driver), err)
	}
	return nil
}

// A claim is the need of a task for its mounts during one Prepare or Start.
type claim struct {
	spec exec.Spec
	// admitted has the volumes that have recorded the task as a user. Until the claim is active, a volume can take that back.
	admitted map[id.ID]bool
	active   bool
}

// hasLease reports whether a task needs no lease, or has one. The caller holds m.mu, as for the next two functions.
func (m *Manager) hasLease(s exec.Spec) bool {
	return !s.Exclusive || s.CreatedIndex > m.lease.Ended && exec.Uptime() < m.lease.Stop
}

// waitingClaims returns the claims that a volume may serve now.
func (m *Manager) waitingClaims(v *volume) (waiting []*claim) {
	if !m.mayMount(v) {
		return nil
	}
	for _, c := range m.claims {
		if c.spec.ClusterVolumes[v.assigned.GetName()] == v.id && !c.admitted[v.id] && m.hasLease(c.spec) {
			waiting = append(waiting, c)
		}
	}
	return waiting
}

// obstacle returns what a claim waits for, or "".
func (m *Manager) obstacle(c *claim) string {
	for _, name := range slices.Sorted(maps.Keys(c.spec.ClusterVolumes)) {
		var reason string
		switch v := m.volumes[c.spec.ClusterVolumes[name]]; {
		case v == nil:
			reason = "it is not attached to this node yet"
		case !m.mayMount(v):
			reason = cmp.Or(v.fault(), "it is not attached to this node yet")
		case !m.hasLease(c.spec):
			reason = "the managers have not confirmed this node"
		case v.phase != published || !c.admitted[v.id]:
			reason = cmp.Or(v.fault(), "it is being mounted")
		default:
			continue
		}
		return fmt.Sprintf("waiting for volume %s: %s", name, reason)
	}
	return ""
}

// Waiting returns why the controller of a task waits for a volume, or "". Such a wait is no fault of the node.
func (m *Manager) Waiting(task id.ID) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.kept[task] {
		return "waiting until the volumes of the driver are unmounted"
	}
	if c := m.claims[task]; c != nil && !c.active {
		return m.obstacle(c)
	}
	return ""
}

// A userController controls a task that mounts cluster volumes.
type userController struct {
	exec.Controller
	m    *Manager
	spec exec.Spec
}

// Prepare fetches the image first, while the leader attaches the volumes.
func (c userController) Prepare(ctx context.Context) error {
	if err := c.Controller.PrepareHeld(ctx); err != nil {
		return err
	}
	return c.withMounts(ctx, c.Controller.Prepare)
}

func (c userController) Start(ctx context.Context) error {
	return c.withMounts(ctx, c.Controller.Start)
}

// withMounts executes step while all volumes of the task are mounted. A container that was started before needs no mount,
// so a new daemon adopts it without a manager.
func (c userController) withMounts(ctx context.Context, step func(context.Context) error) error {
	switch h, err := c.Health(ctx); {
	case err != nil && !errors.Is(err, exec.ErrGone):
		return err
	case !h.StartedAt.IsZero():
		return step(ctx)
	}
	m, own := c.m, &claim{spec: c.spec, admitted: map[id.ID]bool{}}
	m.update(func() { m.claims[c.spec.Task] = own })
	defer m.update(func() { delete(m.claims, c.spec.Task) })
	if !m.await(ctx, func() bool { own.active = m.obstacle(own) == ""; return own.active }) {
		return ctx.Err()
	}
	return step(ctx)
}

// Wait adds the reason for a kill to the exit.
func (c userController) Wait(ctx context.Context) (exec.Exit, error) {
	exit, err := c.Controller.Wait(ctx)
	if exit.Code == 128+int32(syscall.SIGKILL) {
		c.m.locked(func() { exit.Hint = cmp.Or(c.m.killed[c.spec.Task], exit.Hint) })
	}
	return exit, err
}
