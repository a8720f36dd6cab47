package volumes

import (
	"maps"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A restore and the choice of another copy take several steps. Until the last one, a service can start with the wrong data.

// AwaitingPin returns the unpinned volumes of a service whose mount or jobs expect that an operator pins them again, sorted.
func AwaitingPin(snap *store.Snapshot, svc *modelv1.Service) (names []string) {
	if !snap.HasUnpinned() {
		return nil
	}
	for name, m := range slotMounts(withTemplate(snap, svc), lookup.Slots(snap, svc)) {
		if snap.UnpinnedAt(name) != 0 && (volumespec.IsPinned(m) || len(waitingJobs(snap, name)) > 0) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// An UnfinishedRestore has a volume with the files of a backup, or a part of them, that does not have its name yet.
type UnfinishedRestore struct {
	Job, Backup string
	// Name is the one that Download will get.
	Name     string
	Download *modelv1.Volume
}

// UnfinishedRestores returns the restores of the volumes of a service, or those of which it is the job.
func UnfinishedRestores(snap *store.Snapshot, svc *modelv1.Service) (found []UnfinishedRestore) {
	for job := range snap.Services() {
		template := withTemplate(snap, job).GetTemplate()
		task := backupspec.TaskOf(template)
		if task.Action != backupspec.Restore || job.GetRemoving() {
			continue
		}
		mounts := maps.Collect(slotMounts(withTemplate(snap, svc), lookup.Slots(snap, svc)))
		for _, m := range template.GetContainer().GetMounts() {
			v := snap.VolumeByName(m.GetSource())
			end := strings.LastIndex(v.GetName(), backupspec.DownloadInfix)
			if end < 0 {
				continue
			}
			if name := v.GetName()[:end]; mounts[name] != nil || mounts[v.GetName()] != nil {
				found = append(found, UnfinishedRestore{Job: job.GetSpec().GetName(), Backup: task.Backup, Name: name, Download: v})
			}
		}
	}
	return found
}
