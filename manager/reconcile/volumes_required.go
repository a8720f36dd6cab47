package reconcile

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// RequiresPin reports whether a service is a job that gets the volume with the name only while that is pinned. After the end of
// a pin, a job would otherwise complete with an empty volume, and a backup would report success.
func RequiresPin(job *modelv1.Service, volume string) bool {
	_, found := slices.BinarySearch(job.GetJob().GetRequiredPins(), volume)
	return found
}

// recordRequiredPins returns svc with the pins that a job requires, or svc itself if they are unchanged. The loop records
// them while they exist, because a team can end a pin without seeing all jobs.
func (sp *servicePlanner) recordRequiredPins(svc *modelv1.Service) *modelv1.Service {
	if svc.GetSpec().GetReplicatedJob() == nil || sp.snap.FeatureLevel() < featurelevel.Fifth {
		return svc
	}
	var names []string
	for _, m := range sp.template(svc.GetTarget()).GetContainer().GetMounts() {
		if featurelevel.IsVolume(m) {
			names = append(names, sp.requiredPins(m)...)
		}
	}
	slices.Sort(names)
	if names = slices.Compact(names); slices.Equal(names, svc.GetJob().GetRequiredPins()) {
		return svc
	}
	svc = proto.CloneOf(svc)
	if svc.Job == nil {
		svc.Job = &modelv1.JobStatus{}
	}
	svc.Job.RequiredPins = names
	return svc
}

// maxRequiredSlots limits the pins that the record of a job has for one mount. Higher slots do not wait for their own volumes.
const maxRequiredSlots = 1000

// requiredPins returns the volumes that a mount of the job's target gets, or has got, with a pin.
func (sp *servicePlanner) requiredPins(m *modelv1.Mount) (names []string) {
	slots := uint64(1)
	if belongsToSlot(m) {
		slots = min(sp.service.GetSpec().GetReplicatedJob().GetCompletions(), maxRequiredSlots)
	}
	for slot := uint64(1); slot <= slots; slot++ {
		name, err := placeholder.VolumeName(m, sp.service, slot)
		if err != nil {
			return names // it depends on the node or the task, so it has no pin
		}
		v := sp.snap.VolumeByName(name)
		getsPin := v != nil && (volumespec.IsPinned(m) || slices.Contains(sp.followed(sp.service.GetTarget(), slot), v))
		if getsPin || RequiresPin(sp.service, name) {
			names = append(names, name)
		}
	}
	return names
}

// awaitedPin returns the reason if a new task of a job waits for the next pin of one of its volumes, or "".
func (sp *servicePlanner) awaitedPin(number, slot uint64) string {
	if len(sp.service.GetJob().GetRequiredPins()) == 0 {
		return ""
	}
	for _, m := range sp.template(number).GetContainer().GetMounts() {
		name, err := placeholder.VolumeName(m, sp.service, slot)
		if err == nil && RequiresPin(sp.service, name) && sp.snap.VolumeByName(name) == nil {
			return fmt.Sprintf("volume %s was unpinned, and could be empty; pin it again with: %s", name, phrase.PinCommand(name))
		}
	}
	return ""
}
