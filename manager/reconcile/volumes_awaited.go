package reconcile

import (
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxAwaitedSlots limits the slots of a job whose volumes AwaitedVolumes lists. The tasks of higher slots wait too.
const maxAwaitedSlots = 1000

// AwaitedVolumes returns the volumes for whose pin the next run of a job would wait.
func AwaitedVolumes(snap *store.Snapshot, job *modelv1.Service) (names []string) {
	for slot := range min(max(job.GetSpec().GetReplicatedJob().GetCompletions(), 1), maxAwaitedSlots) {
		names = append(names, awaitedVolumes(snap, job, job.GetTarget(), slot+1)...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// awaitedVolumes returns the unpinned volumes for which a task of a job waits until an operator pins them again. A backup
// would otherwise save an empty volume and report success.
func awaitedVolumes(snap *store.Snapshot, job *modelv1.Service, number, slot uint64) (names []string) {
	if job.GetSpec().GetReplicatedJob() == nil || !snap.HasUnpinned() {
		return nil
	}
	for _, m := range snap.Revision(id.Of(job.GetId()), number).GetTemplate().GetContainer().GetMounts() {
		name, err := placeholder.VolumeName(m, job, slot)
		if err != nil || !featurelevel.IsVolume(m) {
			continue
		}
		unpinned := snap.UnpinnedAt(name)
		mayRestore := job.GetMeta().GetCreatedIndex() > unpinned && job.GetSpec().GetSchedule() == nil && !m.GetReadOnly()
		if unpinned != 0 && !mayRestore {
			names = append(names, name)
		}
	}
	return names
}

// awaitedPin returns the reason if a new task of a job waits for the pin or the data of one of its volumes, or "".
func (sp *servicePlanner) awaitedPin(number, slot uint64) string {
	if names := awaitedVolumes(sp.snap, sp.service, number, slot); len(names) > 0 {
		return fmt.Sprintf("volume %s was unpinned; restore its data, then: %s", names[0], phrase.ConfirmPinCommand(names[0]))
	}
	return sp.awaitedData(number, slot)
}
