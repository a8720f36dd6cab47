package csi

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	csiv1 "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/csicall"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/internal/wait"
)

const (
	// userPoll is the pause between two looks at the containers that keep a volume mounted.
	userPoll = 200 * time.Millisecond
	// killTimeout limits the runtime's answer to a kill, which is then repeated.
	killTimeout = 5 * time.Second
	// bootPatience limits the wait for a plugin that could undo a mount of a former boot. The record is then dropped without it.
	bootPatience = time.Minute
)

// unmount waits for the users of a volume, undoes its calls and deletes its record.
func (m *Manager) unmount(ctx context.Context, v *volume) error {
	m.update(func() {
		v.phase = unmounting
		for _, c := range m.claims {
			if !c.active {
				delete(c.admitted, v.id)
			}
		}
	})
	steps := []func(context.Context, *volume) error{m.endUsers, m.undoCalls, m.clear}
	if v.damage != nil {
		steps = []func(context.Context, *volume) error{m.checkUnpublished, m.clear}
	}
	for _, step := range steps {
		if err := step(ctx, v); err != nil {
			return err
		}
	}
	// The report comes first, so that a volume can leave a node whose own disk fails or hangs.
	file := v.record.file()
	m.update(func() { v.phase, v.record, v.dead, v.damage, v.probes = unmounted, nil, nil, nil, access{} })
	if err := m.removeRecord(file); err != nil {
		m.cfg.Log.WarnContext(ctx, "deleting the record of a cluster volume failed, will retry at the next start", slog.Any("err", err))
	}
	return nil
}

// checkUnpublished returns an error while a volume with a damaged record is mounted, because its containers are unknown.
func (m *Manager) checkUnpublished(ctx context.Context, v *volume) error {
	if errors.Is(m.probe(ctx, v, m.targetPath(v.record)), ErrNoMount) {
		return nil
	}
	return fmt.Errorf("the record of its mount is damaged: %w; reboot the host", v.damage)
}

func (m *Manager) probe(ctx context.Context, v *volume, path string) error {
	return v.probes.do(ctx, func() error { return m.cfg.Mounts.Probe(path) })
}

// endUsers returns when no container has the mount. It kills the containers of a volume that is lost.
func (m *Manager) endUsers(ctx context.Context, v *volume) error {
	slowAt := time.Now().Add(csicall.Slow)
	for users := m.users(v); len(users) > 0; users = m.users(v) {
		if reason := m.lossOf(v); reason != nil {
			for _, task := range users {
				m.kill(ctx, task, fmt.Sprintf("killed because of volume %s: %v", v.record.Name, reason))
			}
		}
		if v.slow == "" && time.Now().After(slowAt) {
			m.update(func() { v.slow = fmt.Sprintf("unmount: the container of task %s has not ended", users[0].Short()) })
		}
		if !wait.Sleep(ctx, userPoll) {
			return ctx.Err()
		}
	}
	return nil
}

// lossOf returns why the users of a volume must not finish their work, or nil.
func (m *Manager) lossOf(v *volume) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.hasAttachments && v.attachment().GetState() < volumespec.Attached {
		return errors.New("it is not attached to this node any more")
	}
	return v.dead
}

func (m *Manager) kill(ctx context.Context, task id.ID, reason string) {
	var first bool
	m.locked(func() { first, m.killed[task] = m.killed[task] == "", reason })
	ctx, stop := context.WithTimeout(ctx, killTimeout)
	defer stop()
	if err := m.container(task).Signal(ctx, unix.SIGKILL); first && !errors.Is(err, exec.ErrGone) {
		m.cfg.Log.WarnContext(ctx, "a container has lost its cluster volume, killing it",
			slog.String("task", task.String()), slog.String("reason", reason), slog.Any("err", err))
	}
}

// undoCalls unpublishes and unstages a volume. After a reboot only the driver's own records are left, so the plugin is optional.
func (m *Manager) undoCalls(ctx context.Context, v *volume) (err error) {
	var plugin *endpoint
	rebooted := !bytes.Equal(v.record.Boot, m.cfg.Boot)
	if !m.awaitUntil(ctx, time.Now().Add(bootPatience), func() bool {
		plugin, err = m.endpointOf(v.driver())
		return err == nil || !rebooted
	}) {
		return ctx.Err()
	}
	if err != nil {
		return err
	}
	handle, target, staging := v.record.Handle, m.targetPath(v.record), m.stagingPath(v.record)
	if m.lossOf(v) == nil { // with a copy in a container, the plugin's unmount writes nothing before it disconnects the disk
		_ = v.unmounts.do(ctx, func() error { return m.cfg.Mounts.Flush(target) }) // a failed disk must be unmounted too
	}
	err = m.callFor(ctx, v, plugin, csiv1.Node_NodeUnpublishVolume_FullMethodName, &csiv1.NodeUnpublishVolumeRequest{VolumeId: handle, TargetPath: target})
	if err := m.afterUndo(ctx, v, target, err); err != nil || !plugin.stages {
		return err
	}
	err = m.callFor(ctx, v, plugin, csiv1.Node_NodeUnstageVolume_FullMethodName, &csiv1.NodeUnstageVolumeRequest{VolumeId: handle, StagingTargetPath: staging})
	return m.afterUndo(ctx, v, staging, err)
}

// afterUndo unmounts what a call has left at path, and returns an error if the call must be repeated. A plugin that has lost
// its state leaves its mounts, and many plugins fail while a dead mount exists.
func (m *Manager) afterUndo(ctx context.Context, v *volume, path string, answer error) error {
	if codeOf(answer) == codes.NotFound {
		answer = nil
	}
	unmount := answer == nil || errors.Is(m.probe(ctx, v, path), ErrDeadMount)
	return cmp.Or(answer, v.unmounts.do(ctx, func() (err error) {
		if unmount {
			err = m.cfg.Mounts.Unmount(path)
		}
		// A container with a bind mount of / has a copy of the mount, which keeps the device busy until the directory is
		// removed. The kernel refuses that while the host has the mount.
		if unix.Rmdir(path) == nil && answer != nil {
			_ = unix.Mkdir(path, 0o750) // for the next call, which reports its absence
		}
		return err
	}))
}

// clear removes the mounts and directories of a volume. That also removes copies of the mounts in other mount namespaces.
func (m *Manager) clear(ctx context.Context, v *volume) error {
	r := v.record
	return v.unmounts.do(ctx, func() error {
		if err := m.cfg.Mounts.Unmount(m.volumeDir(r)); err != nil {
			return err
		}
		for _, dir := range []string{m.targetPath(r), m.stagingPath(r), m.volumeDir(r)} {
			_ = unix.Rmdir(dir) // a directory with files stays
		}
		return nil
	})
}
