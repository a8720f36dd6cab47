package volumes

import (
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/servicemode"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The exported functions in this file are for clients that report the faults of several services before they create
// the first one. The managers check each request again.

// NamesToCheck returns the names of the volumes that CheckMounts needs. running is nil for a new service.
func NamesToCheck(spec *modelv1.ServiceSpec, next, running *modelv1.TaskTemplate) (names []string) {
	for _, m := range append(newOptions(next, running), newGlobalVolumes(spec, next, running)...) {
		names = append(names, m.GetSource())
	}
	return names
}

// CheckMounts returns an error if the template next of a service does not fit the volumes of the swarm, which are in found.
func CheckMounts(spec *modelv1.ServiceSpec, next, running *modelv1.TaskTemplate, found []*controlv1.VolumeView) error {
	for _, m := range newGlobalVolumes(spec, next, running) {
		for _, v := range found {
			if v.GetPinned() && v.GetVolume().GetName() == m.GetSource() {
				return refuseGlobalPin(spec.GetName(), m.GetSource(), v.GetNodeName())
			}
		}
	}
	return refuseOtherOptions(spec.GetName(), newOptions(next, running), withoutIdleCopies(found))
}

// withoutIdleCopies leaves out the volumes that the list shows with a service only because of their names: those without a task,
// and the copies of a pinned volume.
func withoutIdleCopies(found []*controlv1.VolumeView) []*controlv1.VolumeView {
	pinned := make(map[string]bool)
	for _, v := range found {
		pinned[v.GetVolume().GetName()] = pinned[v.GetVolume().GetName()] || v.GetPinned()
	}
	return slices.DeleteFunc(slices.Clone(found), func(v *controlv1.VolumeView) bool {
		return !v.GetPinned() && (len(v.GetVolume().GetTasks()) == 0 || pinned[v.GetVolume().GetName()])
	})
}

// MayPin reports whether a change of a service can pin volumes, so that CheckNewPins is necessary. old is nil for a
// new service. Both need only the service and its template.
func MayPin(old, next *controlv1.ServiceView) bool { return len(pinsOfChange(nil, old, next)) > 0 }

// CheckNewPins returns an error if a change of a service pins a volume for which several nodes have data, or only a silent
// one can. services and volumes are all those of the swarm, and silent has the warnings of the list of volumes.
func CheckNewPins(old, next *controlv1.ServiceView, services []*controlv1.ServiceView, volumes []*controlv1.VolumeView, silent []string) error {
	pins := pinsOfChange(nil, old, next)
	if keepsPlaces(old, next) { // the only user of a volume keeps the data of its last task
		own, all := countSlots(nil, []*controlv1.ServiceView{old}), countSlots(nil, services)
		maps.DeleteFunc(pins, func(name string, p newPin) bool { return !p.known && own[name] == 1 && all[name] == 1 })
	}
	for _, v := range services {
		pins.addUser(nil, v)
	}
	found, _, err := chooseData(pins, volumes)
	for _, name := range slices.Sorted(maps.Keys(pins)) {
		pinned := slices.ContainsFunc(volumes, func(v *controlv1.VolumeView) bool { return v.GetPinned() && v.GetVolume().GetName() == name })
		if err == nil && !pinned {
			err = pins[name].checkFound(name, found, silent)
		}
	}
	return err
}

// newGlobalVolumes returns the mounts of the named volumes that next adds to a global service or job.
func newGlobalVolumes(spec *modelv1.ServiceSpec, next, running *modelv1.TaskTemplate) []*modelv1.Mount {
	return slices.DeleteFunc(slices.Clone(next.GetContainer().GetMounts()), func(m *modelv1.Mount) bool {
		return !servicemode.HasNodeSlots(spec) || !featurelevel.IsVolume(m) || m.GetSource() == "" || mountOf(running, m) != nil
	})
}
