package volumes

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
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
	ofImage, commands := make(map[string]*controlv1.VolumeBackup), NewCommandChecker(whole)
	for job := range whole.Services() {
		names := snapshotsOf(whole, job, job.GetTarget())
		if len(names) == 0 || job.GetRemoving() {
			continue
		}
		run := servicemode.LastCompleted(job)
		saved := snapshotsOf(whole, job, run.GetRevision())
		overdue := job.GetSpec().GetSchedule() == nil || servicespec.MissedRuns(job, snap.Now()) >= overdueRuns
		wrong := slices.Concat(commands.WronglySaved(job, job.GetTarget()), commands.WronglySaved(job, run.GetRevision()))
		found := all
		if backupspec.HasImage(whole.Revision(id.Of(job.GetId()), job.GetTarget()).GetTemplate()) {
			found = ofImage
		}
		for name := range names {
			b := &controlv1.VolumeBackup{Job: snap.Service(id.Of(job.GetId())).GetSpec().GetName(), Overdue: overdue || whole.UnpinnedAt(name) != 0}
			if slices.Contains(wrong, name) {
				b.Overdue = true
			} else if at := savedAt(whole.VolumeByName(name), run, saved[name]); at != 0 {
				b.Age = new(max(0, snap.Now().UnixNano()-at))
			}
			if snap.InScope(name) {
				found[name] = newerBackup(found[name], b)
			}
		}
	}
	maps.Copy(all, ofImage)
	return all
}

// savedAt returns the time of the last backup that is known to have the data of v, or 0. hasName is true if the last completed run has
// saved a volume with that name. That volume was other data if the run is older than the pin. v and run can be nil.
func savedAt(v *modelv1.Volume, run *modelv1.JobRun, hasName bool) int64 {
	if hasName && run.GetStartedAt() >= v.GetMeta().GetCreatedAt() {
		return run.GetStartedAt()
	}
	return v.GetOrigin().GetTime()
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
// other volumes of its last backup that share its job and its node.
func RestoreCommand(snap *store.Snapshot, name string) string {
	for job := range snap.Services() {
		hasImage := backupspec.HasImage(snap.Revision(id.Of(job.GetId()), job.GetTarget()).GetTemplate())
		mounted := snapshotsOf(snap, job, job.GetTarget())
		if !hasImage || !mounted[name] {
			continue
		}
		names := []string{name}
		for _, other := range slices.Sorted(maps.Keys(snapshotsOf(snap, job, servicemode.LastCompleted(job).GetRevision()))) {
			if other != name && mounted[other] && bytes.Equal(snap.VolumeByName(other).GetNode(), snap.VolumeByName(name).GetNode()) {
				names = append(names, other)
			}
		}
		return "ctl volume restore --to NODE " + strings.Join(names, " ")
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

// A Writer is a service that writes to a pinned volume.
type Writer struct {
	Service string
	// Volumes are all to which the same task writes, sorted. A backup must have them at one moment.
	Volumes []string
}

// Writers returns a writer for each pinned volume with data, by its name. Jobs do not count.
func Writers(snap *store.Snapshot) map[string]Writer {
	writers := make(map[string]Writer)
	for svc := range snap.Services() {
		if svc.GetRemoving() || svc.GetSpec().GetReplicated() == nil {
			continue
		}
		view := withTemplate(snap, svc)
		for slot := range lookup.Slots(snap, svc) {
			names := writtenVolumes(snap, view, slot)
			for _, name := range names {
				if len(names) >= len(writers[name].Volumes) {
					writers[name] = Writer{svc.GetSpec().GetName(), names}
				}
			}
		}
	}
	return writers
}

// writtenVolumes returns the pinned volumes with data to which a slot writes, sorted.
func writtenVolumes(snap *store.Snapshot, svc *controlv1.ServiceView, slot uint64) (names []string) {
	for name, m := range slotMounts(svc, slices.Values([]uint64{slot})) {
		if !m.GetReadOnly() && snap.VolumeByName(name).GetUsed() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
