package clustervolumes

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// CheckService returns an error if the service old, which is nil for a new one, cannot become svc. tx has the revisions of svc.
// It checks each revision that can run, because the spec applies to all: a new slot beside canaries gets the current one.
func CheckService(tx *store.Tx, old, svc *modelv1.Service) error {
	if proto.Equal(old, svc) {
		return nil
	}
	snap, name, templates := tx.Snapshot, svc.GetSpec().GetName(), liveTemplates(tx.Snapshot, svc)
	if err := cmp.Or(checkLocalMounts(snap, svc, templates[0]), checkRoles(snap, old, svc)); err != nil {
		return fmt.Errorf("service %s: %w", name, err)
	}
	if !slices.ContainsFunc(templates, usesCSI) {
		return nil
	}
	for i, t := range templates {
		if err := servicespec.CheckPlugin(svc.GetSpec(), t); err != nil {
			return err
		}
		switch err := cmp.Or(checkNamesStay(snap, old, svc, t), checkMounts(snap, svc, t)); {
		case err != nil && i > 0:
			return fmt.Errorf("service %s can run its former revision until the update has completed: %w", name, err)
		case err != nil:
			return fmt.Errorf("service %s: %w", name, err)
		}
	}
	return serializeService(tx, name)
}

func usesCSI(t *modelv1.TaskTemplate) bool {
	return DriverOf(t) != "" || slices.ContainsFunc(t.GetContainer().GetMounts(), volumespec.IsCluster)
}

// checkLocalMounts refuses type=volume with the name of a cluster volume.
func checkLocalMounts(snap *store.Snapshot, svc *modelv1.Service, t *modelv1.TaskTemplate) error {
	if !hasVolumes(snap) {
		return nil
	}
	uses, _ := usesIn(snap, svc, t, featurelevel.IsVolume)
	for _, u := range uses {
		switch {
		case snap.ClusterVolumeByName(u.volume) == nil:
		case volumespec.IsSnapshot(u.mount):
			return refuse("use the snapshots of its storage system, or copy the files in a job with --mount type=cluster,source="+u.volume+",target=/data,readonly",
				"volume %s is a cluster volume, and only pinned volumes have snapshots and backups", u.volume)
		default:
			return refuse("mount it with type=cluster", "volume %s is a cluster volume, and type=volume would mount an empty directory of the node", u.volume)
		}
	}
	return nil
}

// checkNamesStay refuses labels that give an existing revision other volumes. Its tasks would keep the former ones.
func checkNamesStay(snap *store.Snapshot, old, svc *modelv1.Service, t *modelv1.TaskTemplate) error {
	if old == nil || !slices.Contains(liveTemplates(snap, old), t) {
		return nil
	}
	before, _ := placeholder.ClusterVolumes(t, old, 1)
	if after, _ := placeholder.ClusterVolumes(t, svc, 1); !slices.Equal(before, after) {
		return refuse("keep the label, and change the source of the mount", "a label that is part of the name of a cluster volume cannot change")
	}
	return nil
}

func checkMounts(snap *store.Snapshot, svc *modelv1.Service, t *modelv1.TaskTemplate) error {
	uses, complete := usesIn(snap, svc, t, volumespec.IsCluster)
	if !complete {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "its slots have more than %d mounts of cluster volumes with .Task.Slot", maxSlotNames)
	}
	slots := make(map[string]uint64) // the first one that mounts a volume
	for _, u := range uses {
		slots[u.volume] = cmp.Or(slots[u.volume], u.slot)
		v := snap.ClusterVolumeByName(u.volume)
		if err := cmp.Or(checkExists(snap, u, v), checkWriter(u, v, t), checkScope(u, v, u.slot == 0 || slots[u.volume] != u.slot)); err != nil {
			return err
		}
	}
	return nil
}

func checkExists(snap *store.Snapshot, u use, v *modelv1.ClusterVolume) error {
	hint := "create it first: "
	switch {
	case v.GetRemoving():
		return refuseRemoving("mount", u.volume)
	case v != nil:
		return nil
	case volumespec.ValidateName(u.volume) != nil:
		return rpc.Errorf(errdefs.ErrInvalidArgument, "mount at %s: its source is no name of a volume in slot %d", u.mount.GetTarget(), max(1, u.slot))
	case snap.VolumeByName(u.volume) != nil:
		return refuse("mount it with type=volume", "volume %s is a pinned volume, not a cluster volume", u.volume)
	case snap.IsForTeams():
		hint = "an admin can create it: "
	}
	return refuse(hint+"ctl volume create --driver DRIVER "+u.volume, "cluster volume %s not found", u.volume)
}

func checkWriter(u use, v *modelv1.ClusterVolume, t *modelv1.TaskTemplate) error {
	switch {
	case v.GetSpec().GetFailover() && u.mayOutliveLease():
		return refuse("mount the volume readonly, or create the service with --exclusive", "volume %s has failover, so only exclusive services may write to it", u.volume)
	case needsHostUsers(u, v) && containerspec.HasUserNamespace(t):
		return refuse(`use "--userns host", in a stack file "userns_mode: host"`, "%s does not work with user namespaces", writableMulti)
	}
	return nil
}

// checkScope refuses the settings with which tasks of one service would need a single volume at the same time. shared is true
// if several slots mount it.
func checkScope(u use, v *modelv1.ClusterVolume, shared bool) error {
	spec := u.service.GetSpec()
	parallel := lookup.SlotCount(u.service) > 1 && spec.GetReplicatedJob().GetMaxConcurrent() != 1
	switch {
	case !volumespec.IsSingle(v):
	case servicemode.HasNodeSlots(spec):
		return refuse("use the mode replicated, or a volume with --scope multi", "volume %s has the scope single, and a global service has a task on each node", u.volume)
	case servicespec.StartsFirst(spec):
		return refuse("use --update-order stop-first --rollback-order stop-first", "volume %s has the scope single, and start-first would run two tasks with it", u.volume)
	case shared && parallel:
		return refuse("give each replica its own volume with source=NAME-{{.Task.Slot}}, or use a volume with --scope multi",
			"volume %s has the scope single, so replicas cannot share it", u.volume)
	}
	return nil
}

const writableMulti = "a writable cluster volume with the scope multi"

// needsHostUsers is true for writers of network file systems, which cannot map owners.
func needsHostUsers(u use, v *modelv1.ClusterVolume) bool {
	return !volumespec.IsSingle(v) && !u.mount.GetReadOnly()
}

// UsernsConflict is [containerspec.UsernsConflict], and also looks at the cluster volumes of the template.
func UsernsConflict(snap *store.Snapshot, svc *modelv1.Service, t *modelv1.TaskTemplate) string {
	uses, _ := usesIn(snap, svc, t, volumespec.IsCluster)
	if slices.ContainsFunc(uses, func(u use) bool { return needsHostUsers(u, snap.ClusterVolumeByName(u.volume)) }) {
		return writableMulti
	}
	return containerspec.UsernsConflict(t)
}
