package reconcile

import (
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// SnapshotVolumes returns the names of the volumes of which a revision of a job mounts snapshots in a slot.
func SnapshotVolumes(snap *store.Snapshot, job *modelv1.Service, number, slot uint64) (names []string) {
	if job.GetSpec().GetReplicatedJob() == nil {
		return nil
	}
	for _, m := range snap.Revision(id.Of(job.GetId()), number).GetTemplate().GetContainer().GetMounts() {
		if !volumespec.IsSnapshot(m) {
			continue
		}
		if name, err := placeholder.VolumeName(m, job, slot); err == nil { // control accepts no other name
			names = append(names, name)
		}
	}
	return names
}

// HasSnapshot reports whether t mounts a snapshot of a volume. Such a task never writes to the volume.
func HasSnapshot(snap *store.Snapshot, t *store.Task, volume string) bool {
	return slices.Contains(SnapshotVolumes(snap, snap.Service(t.Service), t.Revision, t.Slot), volume)
}

// awaitedData returns the reason if a new task waits because a volume has nothing to make a snapshot of, or "".
func (sp *servicePlanner) awaitedData(number, slot uint64) string {
	for _, name := range SnapshotVolumes(sp.snap, sp.service, number, slot) {
		switch v := sp.snap.VolumeByName(name); {
		case v == nil:
			return fmt.Sprintf("volume %s has no pin, which a snapshot needs; restore it, or pin its data with: %s", name, phrase.ConfirmPinCommand(name))
		case !v.GetUsed():
			return fmt.Sprintf("volume %s has no data for a snapshot until a task has started with its pin", name)
		}
	}
	return ""
}
