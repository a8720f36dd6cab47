package csi

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"time"

	csiv1 "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/skep-project/skep/internal/csicall"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// callFor calls a node plugin for a volume, which has a fault while the answer is late.
func (m *Manager) callFor(ctx context.Context, v *volume, plugin *endpoint, method string, request proto.Message) error {
	var secrets []string
	m.locked(func() { secrets = v.secrets })
	result := make(chan error, 1)
	go func() { result <- m.call(ctx, plugin.task, method, request, &emptypb.Empty{}, secrets...) }()
	select {
	case err := <-result:
		return err
	case <-time.After(csicall.Slow):
		m.update(func() { v.slow = csicall.SlowFault(path.Base(method)) })
		return <-result
	}
}

func secretsOf(a *dispatchv1.AssignedAttachment) map[string]string {
	secrets := make(map[string]string, len(a.GetSecrets()))
	for key, data := range a.GetSecrets() {
		secrets[key] = string(data)
	}
	return secrets
}

// stagedAt returns the staging path for the requests to a plugin, which is empty if it does not stage.
func (m *Manager) stagedAt(v *volume, plugin *endpoint) string {
	if !plugin.stages {
		return ""
	}
	return m.stagingPath(v.record)
}

// beginMount returns the plugin and the attachment for the next call that mounts, and reports the volume as mounted. The plugin
// is nil if no such call is allowed any more.
func (m *Manager) beginMount(v *volume) (plugin *endpoint, a *dispatchv1.AssignedAttachment, err error) {
	m.update(func() {
		if !m.neededSteps(v)[stepMount] {
			return
		}
		a = v.assigned
		if plugin, err = m.endpointOf(a.GetDriver()); err == nil {
			v.phase, v.needsProbe, v.record = mounting, false, &volumeRecord{
				Format: recordFormat, Volume: v.id, Attachment: id.Of(a.GetId()),
				Name: a.GetName(), Driver: a.GetDriver(), Handle: a.GetInfo().GetHandle(), Boot: m.cfg.Boot,
				Exclusive: anyExclusive(m.waitingClaims(v)),
			}
		}
	})
	return plugin, a, err
}

// mount records, stages and publishes a volume. Each part can take long, so the next one checks the attachment and the lease again.
func (m *Manager) mount(ctx context.Context, v *volume) error {
	if plugin, _, err := m.beginMount(v); plugin == nil {
		return err
	}
	if err := errors.Join(m.writeRecord(v.record.file(), v.record), os.MkdirAll(m.volumeDir(v.record), 0o750)); err != nil {
		return fmt.Errorf("record the mount: %w", err)
	}
	plugin, a, err := m.beginMount(v)
	if plugin == nil {
		return err
	}
	if err := m.stage(ctx, v, plugin, a); err != nil {
		return err
	}
	if now, _, err := m.beginMount(v); now != plugin {
		return err
	}
	return m.publish(ctx, v, plugin, a)
}

func (m *Manager) stage(ctx context.Context, v *volume, plugin *endpoint, a *dispatchv1.AssignedAttachment) error {
	if !plugin.stages {
		return nil
	}
	if err := os.Mkdir(m.stagingPath(v.record), 0o750); err != nil && !errors.Is(err, fs.ErrExist) { // MkdirAll would touch a mount
		return err
	}
	return m.callFor(ctx, v, plugin, csiv1.Node_NodeStageVolume_FullMethodName, &csiv1.NodeStageVolumeRequest{
		VolumeId: v.record.Handle, StagingTargetPath: m.stagingPath(v.record),
		VolumeCapability: csicall.Capability(a.GetAccess()), VolumeContext: a.GetInfo().GetContext(), PublishContext: a.GetContext(), Secrets: secretsOf(a),
	})
}

func (m *Manager) publish(ctx context.Context, v *volume, plugin *endpoint, a *dispatchv1.AssignedAttachment) error {
	target := m.targetPath(v.record)
	err := m.callFor(ctx, v, plugin, csiv1.Node_NodePublishVolume_FullMethodName, &csiv1.NodePublishVolumeRequest{
		VolumeId: v.record.Handle, StagingTargetPath: m.stagedAt(v, plugin), TargetPath: target,
		VolumeCapability: csicall.Capability(a.GetAccess()), VolumeContext: a.GetInfo().GetContext(), PublishContext: a.GetContext(), Secrets: secretsOf(a),
	})
	if err != nil {
		return err
	}
	err = v.probes.do(ctx, func() error {
		err := m.cfg.Mounts.Probe(target)
		if err == nil {
			removeLostAndFound(target)
		}
		return err
	})
	if errors.Is(err, ErrDeadMount) {
		_ = errors.Join(m.undoCalls(ctx, v), m.clear(ctx, v)) // or the plugin takes it for a finished mount; the next attempt repeats this
	}
	if err != nil {
		return fmt.Errorf("NodePublishVolume has succeeded, but %w", err)
	}
	m.update(func() { v.phase = published })
	return nil
}

// admit probes the mount of a volume, and records the waiting tasks as its users. It gives up a dead mount. One that does not
// answer keeps its users, because its server can return.
func (m *Manager) admit(ctx context.Context, v *volume) error {
	var waiting []*claim
	m.locked(func() { waiting, v.needsProbe = m.waitingClaims(v), false })
	switch err := m.probe(ctx, v, m.targetPath(v.record)); {
	case errors.Is(err, ErrNoMount), errors.Is(err, ErrDeadMount):
		m.update(func() { v.phase, v.dead = unmounting, err })
		return nil
	case err != nil:
		m.locked(func() { v.needsProbe = true })
		return fmt.Errorf("probe the mount: %w", err)
	}
	if len(waiting) > 0 {
		if err := m.checkLeftovers(v); err != nil {
			return err
		}
	}
	record, err := m.recordUsers(v, waiting)
	if err != nil {
		return fmt.Errorf("record the users of the mount: %w", err)
	}
	m.update(func() {
		v.record = record
		for _, c := range waiting {
			c.admitted[v.id] = true
		}
	})
	return nil
}

// checkLeftovers returns an error while a container without an assigned task has a volume for one node. The managers do not know
// such a container, as after a restore, so they cannot keep a second writer from it.
func (m *Manager) checkLeftovers(v *volume) error {
	users := m.users(v)
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, task := range users {
		if _, assigned := m.tasks[task]; !assigned && v.assigned.GetAccess().GetScope() != modelv1.VolumeAccess_SCOPE_MULTI {
			return fmt.Errorf("the container of the former task %s has not ended", task.Short())
		}
	}
	return nil
}

// recordUsers returns the durable record of a volume with the tasks of claims. A new one lacks the tasks that have ended.
func (m *Manager) recordUsers(v *volume, claims []*claim) (*volumeRecord, error) {
	if !slices.ContainsFunc(claims, func(c *claim) bool { return !slices.Contains(v.record.Tasks, c.spec.Task) }) {
		return v.record, nil
	}
	record := *v.record
	record.Tasks, record.Exclusive = m.users(v), record.Exclusive || anyExclusive(claims)
	for _, c := range claims {
		record.Tasks = append(record.Tasks, c.spec.Task)
	}
	slices.SortFunc(record.Tasks, id.Compare)
	record.Tasks = slices.Compact(record.Tasks)
	return &record, m.writeRecord(record.file(), record)
}

// users returns the tasks whose containers have the mount of a volume, or are about to get it.
func (m *Manager) users(v *volume) []id.ID {
	return slices.DeleteFunc(slices.Clone(v.record.Tasks), func(task id.ID) bool {
		var claimed bool // first, because a claim ends after the start of the processes
		m.locked(func() { c := m.claims[task]; claimed = c != nil && c.admitted[v.id] })
		return !claimed && !m.container(task).HasProcesses()
	})
}

// grownSize returns the size to which a file system must grow. A driver need not report a capacity.
func grownSize(info *modelv1.ClusterVolumeInfo) int64 {
	return max(info.GetCapacityBytes(), info.GetFulfilledBytes())
}

// expand grows the file system of a published volume. A plugin without that capability needs no call.
func (m *Manager) expand(ctx context.Context, v *volume) (err error) {
	var plugin *endpoint
	var a *dispatchv1.AssignedAttachment
	m.locked(func() { a = v.assigned; plugin, err = m.endpointOf(v.driver()) })
	size := grownSize(a.GetInfo())
	if err == nil && plugin.expands {
		err = m.callFor(ctx, v, plugin, csiv1.Node_NodeExpandVolume_FullMethodName, &csiv1.NodeExpandVolumeRequest{
			VolumeId: v.record.Handle, VolumePath: m.targetPath(v.record), StagingTargetPath: m.stagedAt(v, plugin),
			CapacityRange: &csiv1.CapacityRange{RequiredBytes: size}, VolumeCapability: csicall.Capability(a.GetAccess()), Secrets: secretsOf(a),
		})
	}
	if err == nil {
		m.update(func() { v.expanded = size })
	}
	return err
}
