package volumes

import (
	"fmt"
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A restore and the choice of another copy take several steps. Until the last one, a service can start with the wrong data.

// AwaitingPin returns the unpinned volumes of a service whose mount or jobs expect that an operator pins them again, sorted.
// At 0 replicas, all slots count.
func AwaitingPin(snap *store.Snapshot, svc *modelv1.Service) (names []string) {
	if !snap.HasUnpinned() {
		return nil
	}
	present := maps.Collect(slotMounts(withTemplate(snap, svc), lookup.Slots(snap, svc)))
	for mark := range snap.ClaimsOn(store.ClaimUnpinned, "") {
		name := mark.GetKey()
		if present[name] == nil && lookup.SlotCount(svc) > 0 {
			continue
		}
		expectsPin := func(m *modelv1.Mount) bool { return volumespec.IsPinned(m) || len(waitingJobs(snap, name)) > 0 }
		if slices.ContainsFunc(mountsInAnySlot(snap, svc, name), expectsPin) {
			names = append(names, name)
		}
	}
	return names
}

// emptyPinWarnings returns a warning if an empty volume of n takes the place of an unpinned one. snap does not have the pin yet.
func emptyPinWarnings(snap *store.Snapshot, v *modelv1.NodeVolume, n *modelv1.Node) []string {
	if snap.UnpinnedAt(v.GetName()) == 0 || !v.GetUnused() || v.GetOptions()["device"] != "" {
		return nil
	}
	return []string{fmt.Sprintf(`volume %s is now empty, because node %s had no copy; to choose one that "ctl volume ls --size" lists, unpin it again`, v.GetName(), display.NodeName(n))}
}

// An UnfinishedRestore is a restore whose command has not removed its job.
type UnfinishedRestore struct {
	Job, Backup string
	// Names are those that the volumes get, sorted.
	Names []string
	// Downloads are the pinned volumes that wait for these names.
	Downloads []*modelv1.Volume
	// Recorded is true if the downloads have got the names.
	Recorded bool
}

// UnfinishedRestores returns the restores of the volumes of a service, or the one of which it is the job.
func UnfinishedRestores(snap *store.Snapshot, svc *modelv1.Service) (found []UnfinishedRestore) {
	isMounted := func(name string) bool { return len(mountsInAnySlot(snap, svc, name)) > 0 }
	for job := range snap.Services() {
		template := withTemplate(snap, job).GetTemplate()
		downloads := backupspec.Downloads(template)
		names := slices.Sorted(maps.Keys(downloads))
		if len(names) == 0 || job.GetRemoving() || idOf(job.GetId()) != idOf(svc.GetId()) && !slices.ContainsFunc(names, isMounted) {
			continue
		}
		r := UnfinishedRestore{Job: job.GetSpec().GetName(), Backup: backupspec.TaskOf(template).Backup, Names: names}
		for _, name := range names {
			if v := snap.VolumeByName(downloads[name]); v != nil {
				r.Downloads = append(r.Downloads, v)
			}
			r.Recorded = r.Recorded || snap.VolumeByName(name).GetReplacement().GetSource() == downloads[name]
		}
		found = append(found, r)
	}
	return found
}
