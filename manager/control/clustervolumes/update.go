package clustervolumes

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// UpdateClusterVolume changes the size, the failover or the secrets of a cluster volume.
func (s *Server) UpdateClusterVolume(ctx context.Context, msg *controlv1.UpdateClusterVolumeRequest) (*controlv1.UpdateClusterVolumeResponse, error) {
	if err := s.change(ctx, msg, func(tx *store.Tx, v *modelv1.ClusterVolume) error { return s.update(tx, v, msg) }); err != nil {
		return nil, err
	}
	view, err := s.view(msg.GetRef())
	if err != nil {
		return nil, err
	}
	resp := &controlv1.UpdateClusterVolumeResponse{Volume: view}
	if msg.GetFailover() {
		resp.Warnings = failoverWarnings(view.GetVolume().GetSpec())
	}
	if v := view.GetVolume(); msg.RequiredBytes != nil && msg.GetRequiredBytes() < v.GetInfo().GetCapacityBytes() {
		resp.Warnings = append(resp.Warnings, fmt.Sprintf("volume %s already has %d bytes, and keeps that size", v.GetSpec().GetName(), v.GetInfo().GetCapacityBytes()))
	}
	return resp, nil
}

func (s *Server) update(tx *store.Tx, v *modelv1.ClusterVolume, msg *controlv1.UpdateClusterVolumeRequest) error {
	spec := updatedSpec(v.GetSpec(), msg)
	if v.GetRemoving() && (msg.RequiredBytes != nil || msg.Failover != nil) { // the deletion can need another secret
		return refuseRemoving("update", spec.GetName())
	}
	if err := volumespec.ValidateCluster(spec); err != nil {
		return err
	}
	for _, err := range []error{checkSize(v, spec.GetRequiredBytes()), checkFailover(tx.Snapshot, v, spec), s.resolveSecrets(tx, spec)} {
		if err != nil {
			return fmt.Errorf("update volume %s: %w", spec.GetName(), err)
		}
	}
	if proto.Equal(spec, v.GetSpec()) {
		return nil
	}
	v.Spec, v.Fault = spec, "" // the leader records a fault again if it remains
	return errors.Join(serialize(tx, spec.GetName()), tx.PutClusterVolume(v))
}

func updatedSpec(old *modelv1.ClusterVolumeSpec, msg *controlv1.UpdateClusterVolumeRequest) *modelv1.ClusterVolumeSpec {
	spec := proto.CloneOf(old)
	if msg.RequiredBytes != nil {
		spec.RequiredBytes = msg.GetRequiredBytes()
	}
	if msg.Failover != nil {
		spec.Failover = msg.GetFailover()
	}
	spec.Secrets = slices.DeleteFunc(spec.Secrets, func(kept *modelv1.VolumeSecret) bool {
		return slices.ContainsFunc(msg.GetSecrets(), func(s *modelv1.VolumeSecret) bool { return s.GetKey() == kept.GetKey() })
	})
	spec.Secrets = append(spec.Secrets, proto.CloneOf(msg).GetSecrets()...)
	return spec
}

// checkSize accepts a lower size only if it takes back a request that the driver has not fulfilled.
func checkSize(v *modelv1.ClusterVolume, size int64) error {
	if has := v.GetInfo().GetFulfilledBytes(); size < has && size != v.GetSpec().GetRequiredBytes() {
		return refuse("create a smaller volume, and copy the data", "it cannot shrink from %d to %d bytes", has, size)
	}
	return nil
}

// checkFailover refuses to turn failover on while a container that is not exclusive can write to the volume.
func checkFailover(snap *store.Snapshot, v *modelv1.ClusterVolume, next *modelv1.ClusterVolumeSpec) error {
	if !next.GetFailover() || v.GetSpec().GetFailover() {
		return nil
	}
	for _, u := range usesOf(snap, v) {
		switch {
		case !u.mayOutliveLease():
		case u.task == nil:
			return refuse("mount the volume readonly; or remove the service, which keeps the data, and create it again with --exclusive",
				"failover needs exclusive writers, and service %s is not exclusive", u.service.GetSpec().GetName())
		default:
			return refuse(lastTaskStep(snap, v, u.task, "ctl volume update --failover "),
				"failover needs exclusive writers; task %s is not exclusive, and has not ended yet", display.TaskName(snap, u.task))
		}
	}
	for _, a := range v.GetAttachments() {
		if node := id.Of(a.GetNode()); !lookup.IsReady(snap.Node(node)) && !a.GetHostOff() {
			return refuse(detachStep(snap, next.GetName(), node),
				"failover cannot begin while it is attached to the lost node %s, where an earlier writer can still run", display.NodeNameOf(snap, node))
		}
	}
	return nil
}

// RemoveClusterVolume marks a cluster volume for the deletion of its data, or deletes only its record.
func (s *Server) RemoveClusterVolume(ctx context.Context, msg *controlv1.RemoveClusterVolumeRequest) (*controlv1.RemoveClusterVolumeResponse, error) {
	err := s.change(ctx, msg, func(tx *store.Tx, v *modelv1.ClusterVolume) error { return remove(tx, v, msg.GetKeepData()) })
	return &controlv1.RemoveClusterVolumeResponse{}, err
}

func remove(tx *store.Tx, v *modelv1.ClusterVolume, keepData bool) error {
	name := v.GetSpec().GetName()
	if err := checkUnused(tx.Snapshot, v); err != nil {
		return err
	}
	switch mayBeAttached := len(v.GetAttachments()) > 0 || v.GetUnverified() && v.GetInfo() != nil; {
	case keepData && mayBeAttached:
		return refuse("try again when it is available: "+inspectCommand(name), "remove volume %s: it can still be attached to a node", name)
	case keepData:
		return errors.Join(serialize(tx, name), tx.Delete(store.KindClusterVolume, v.GetId()))
	case v.GetRemoving():
		return nil
	}
	v.Removing, v.Fault = true, ""
	return errors.Join(serialize(tx, name), tx.PutClusterVolume(v))
}

func checkUnused(snap *store.Snapshot, v *modelv1.ClusterVolume) error {
	name := v.GetSpec().GetName()
	if services := servicesByVolume(snap)[name]; len(services) > 0 {
		return refuse("remove the service, or remove its mount and let the update complete: ctl service update --mount-rm TARGET "+services[0],
			"%s", phrase.VolumeInUse(name, display.ServiceNames(services)))
	}
	for t := range snap.TasksByClusterVolume(id.Of(v.GetId())) {
		if canUse(t, v) {
			return refuse(lastTaskStep(snap, v, t, "ctl volume rm "), "%s, which has not ended yet", phrase.VolumeInUse(name, "task "+display.TaskName(snap, t)))
		}
	}
	return nil
}

// lastTaskStep returns the next step for a command that was refused only because of t, whose service no longer mounts the volume.
func lastTaskStep(snap *store.Snapshot, v *modelv1.ClusterVolume, t *store.Task, command string) string {
	name := v.GetSpec().GetName()
	if slices.Contains(awaitedHosts(snap, v), t.Node) {
		return detachStep(snap, name, t.Node)
	}
	return "try again when it has stopped, which can take its grace period: " + command + name
}
