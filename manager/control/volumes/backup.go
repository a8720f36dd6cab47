package volumes

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// overdueRuns is the number of missed runs from which a backup is overdue. The alert SkepJobMissesRuns has the same.
const overdueRuns = 2

// Backups returns the newest backup of each volume of which a job mounts a snapshot, by the name of the volume. A job outside
// of the caller's teams counts, but has no name. Beside a job with the backup image, others do not count: they may only read.
func Backups(snap *store.Snapshot) map[string]*controlv1.VolumeBackup {
	all, whole := make(map[string]*controlv1.VolumeBackup), snap.Whole()
	ofImage := make(map[string]*controlv1.VolumeBackup)
	for job := range whole.Services() {
		names := snapshotsOf(whole, job, job.GetTarget())
		if len(names) == 0 || job.GetRemoving() {
			continue
		}
		run := servicemode.LastCompleted(job)
		saved := snapshotsOf(whole, job, run.GetRevision())
		overdue := job.GetSpec().GetSchedule() == nil || servicespec.MissedRuns(job, snap.Now()) >= overdueRuns
		found := all
		if backupspec.HasImage(whole.Revision(idOf(job.GetId()), job.GetTarget()).GetTemplate()) {
			found = ofImage
		}
		for name := range names {
			b := &controlv1.VolumeBackup{Job: snap.Service(idOf(job.GetId())).GetSpec().GetName(), Overdue: overdue || whole.UnpinnedAt(name) != 0}
			if saved[name] {
				b.Age = new(max(0, snap.Now().UnixNano()-run.GetStartedAt()))
				b.Overdue = b.GetOverdue() || isChosenSinceBackup(whole, name, job)
			}
			if snap.InScope(name) {
				found[name] = newerBackup(found[name], b)
			}
		}
	}
	maps.Copy(all, ofImage)
	return all
}

// ChosenSinceBackup returns the volumes of a job whose last backup can have data that an operator has rejected since, sorted.
func ChosenSinceBackup(snap *store.Snapshot, job *modelv1.Service) []string {
	names := slices.Sorted(maps.Keys(snapshotsOf(snap, job, job.GetTarget())))
	return slices.DeleteFunc(names, func(name string) bool { return !isChosenSinceBackup(snap, name, job) })
}

// isChosenSinceBackup reports whether an operator has chosen the data of a volume after the start of the last completed run of a
// job, which can then have saved the rejected data. A restore on another node replaces a lost host, and rejects no data.
func isChosenSinceBackup(snap *store.Snapshot, name string, job *modelv1.Service) bool {
	v, run := snap.VolumeByName(name), servicemode.LastCompleted(job)
	replacesHost := v.GetReplacement() != nil && !bytes.Equal(v.GetReplacement().GetFormerNode(), v.GetNode())
	return run != nil && v.GetConfirmed() && !replacesHost && run.GetStartedAt() < v.GetMeta().GetCreatedAt()
}

// snapshotsOf returns the names of the volumes of which a revision mounts snapshots in the first slots.
func snapshotsOf(snap *store.Snapshot, job *modelv1.Service, revision uint64) map[string]bool {
	names := make(map[string]bool)
	for slot := range min(max(1, lookup.SlotCount(job)), maxCheckedSlots) {
		before := len(names)
		for _, name := range reconcile.SnapshotVolumes(snap, job, revision, slot+1) {
			names[name] = true
		}
		if len(names) == before { // the names do not depend on the slot
			break
		}
	}
	return names
}

// newerBackup returns the newer one of two backups, of which a can be nil. It is not overdue if the other job saves the
// volume on time.
func newerBackup(a, b *controlv1.VolumeBackup) *controlv1.VolumeBackup {
	switch {
	case a == nil || a.Age == nil:
		return b
	case b.Age == nil:
		return a
	case b.GetAge() < a.GetAge():
		a, b = b, a
	}
	a.Overdue = a.GetOverdue() && b.GetOverdue()
	return a
}

// RestoreCommand returns the command that restores a volume, or "" if no job with the backup image has it. It includes the
// other volumes of the job that were lost with the same node.
func RestoreCommand(snap *store.Snapshot, name string) string {
	node := idOf(snap.VolumeByName(name).GetNode())
	isSpared := func(other string) bool {
		return other != name && (lookup.IsReady(snap.Node(node)) || idOf(snap.VolumeByName(other).GetNode()) != node)
	}
	for job := range snap.Services() {
		hasImage := backupspec.HasImage(snap.Revision(idOf(job.GetId()), job.GetTarget()).GetTemplate())
		if saved := snapshotsOf(snap, job, job.GetTarget()); hasImage && saved[name] {
			return "ctl volume restore --to NODE " + strings.Join(slices.DeleteFunc(slices.Sorted(maps.Keys(saved)), isSpared), " ")
		}
	}
	return ""
}

// addBackups adds the newest backup to each pinned volume.
func addBackups(snap *store.Snapshot, views ...*controlv1.VolumeView) {
	backups := Backups(snap)
	for _, v := range views {
		if v.GetPinned() {
			v.Backup = backups[v.GetVolume().GetName()]
		}
	}
}

// Writers returns a service that writes to it for each pinned volume with data, both by name. Jobs do not count.
func Writers(snap *store.Snapshot) map[string]string {
	writers := make(map[string]string)
	for svc := range snap.Services() {
		if svc.GetRemoving() || svc.GetSpec().GetReplicated() == nil {
			continue
		}
		for name, m := range slotMounts(withTemplate(snap, svc), lookup.Slots(snap, svc)) {
			if !m.GetReadOnly() && snap.VolumeByName(name).GetUsed() {
				writers[name] = svc.GetSpec().GetName()
			}
		}
	}
	return writers
}
