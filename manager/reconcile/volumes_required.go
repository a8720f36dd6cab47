package reconcile

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// RequiresPin reports whether a service is a job that is bound to the data of the pinned volume with the name. After the end of
// a pin, a job would otherwise complete with an empty volume, and a backup would report success.
func RequiresPin(job *modelv1.Service, volume string) bool {
	_, found := job.GetJob().GetRequiredPins()[volume]
	return found
}

// LacksData reports whether the job is bound to other data than the volume with the name has now. A service with the option pin
// sets the next pin by itself, on an empty volume, so only an operator can change the data of a job.
func LacksData(snap *store.Snapshot, job *modelv1.Service, name string) bool {
	required, bound := job.GetJob().GetRequiredPins()[name]
	v := snap.VolumeByName(name)
	return bound && !bytes.Equal(v.GetId(), required) && !v.GetConfirmed()
}

// recordRequiredPins returns svc with the pins that a job requires, or svc itself if they are unchanged. The loop records
// them while they exist, because a team can end a pin without seeing all jobs.
func (sp *servicePlanner) recordRequiredPins(svc *modelv1.Service) *modelv1.Service {
	if svc.GetSpec().GetReplicatedJob() == nil || sp.snap.FeatureLevel() < featurelevel.Fifth {
		return svc
	}
	pins := make(map[string][]byte)
	for _, m := range sp.template(svc.GetTarget()).GetContainer().GetMounts() {
		if featurelevel.IsVolume(m) {
			sp.addRequiredPins(pins, m)
		}
	}
	former := svc.GetJob().GetRequiredPins() // an open run, a rollback or a later scale can need them again
	for _, name := range slices.Sorted(maps.Keys(former)) {
		if pins[name] == nil && len(pins) < 2*maxRequiredSlots {
			pins[name] = former[name]
		}
	}
	if maps.EqualFunc(pins, former, bytes.Equal) {
		return svc
	}
	svc = proto.CloneOf(svc)
	if svc.Job == nil {
		svc.Job = &modelv1.JobStatus{}
	}
	svc.Job.RequiredPins = pins
	return svc
}

// maxRequiredSlots limits the pins that the record of a job has for one mount. Higher slots do not wait for their own volumes.
const maxRequiredSlots = 1000

// addRequiredPins adds the volumes that a mount of the job's target gets, or has got, with a pin.
func (sp *servicePlanner) addRequiredPins(pins map[string][]byte, m *modelv1.Mount) {
	slots := uint64(1)
	if belongsToSlot(m) {
		slots = min(sp.service.GetSpec().GetReplicatedJob().GetCompletions(), maxRequiredSlots)
	}
	for slot := uint64(1); slot <= slots; slot++ {
		name, err := placeholder.VolumeName(m, sp.service, slot)
		if err != nil {
			return // it depends on the node or the task, so it has no pin
		}
		v := sp.snap.VolumeByName(name)
		switch {
		case LacksData(sp.snap, sp.service, name):
			pins[name] = sp.service.GetJob().GetRequiredPins()[name]
		case v != nil && (volumespec.IsPinned(m) || slices.Contains(sp.followed(sp.service.GetTarget(), slot), v)):
			pins[name] = v.GetId()
		}
	}
}

// awaitedPin returns the reason if a new task of a job waits for an operator to pin one of its volumes, or "".
func (sp *servicePlanner) awaitedPin(number, slot uint64) string {
	if len(sp.service.GetJob().GetRequiredPins()) == 0 {
		return ""
	}
	if name := lackedVolume(sp.snap, sp.service, sp.template(number), slot); name != "" {
		return fmt.Sprintf("volume %s was unpinned, and could be empty; when it has its data, confirm that with: %s", name, phrase.PinCommand(name))
	}
	return ""
}

// AwaitedVolume returns a volume for whose data the next run of a job would wait, or "". t is the template of that run.
func AwaitedVolume(snap *store.Snapshot, job *modelv1.Service, t *modelv1.TaskTemplate) string {
	if len(job.GetJob().GetRequiredPins()) == 0 {
		return ""
	}
	for slot := range min(job.GetSpec().GetReplicatedJob().GetCompletions(), maxRequiredSlots) {
		if name := lackedVolume(snap, job, t, slot+1); name != "" {
			return name
		}
	}
	return ""
}

func lackedVolume(snap *store.Snapshot, job *modelv1.Service, t *modelv1.TaskTemplate, slot uint64) string {
	for _, m := range t.GetContainer().GetMounts() {
		if name, err := placeholder.VolumeName(m, job, slot); err == nil && LacksData(snap, job, name) {
			return name
		}
	}
	return ""
}
