package volumes

import (
	"bytes"
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// addUsers sets the services that use each volume: those with a task that has the volume, and those that need its pin.
// It reads the services at most once, so call it with all volumes of a request.
func addUsers(snap *store.Snapshot, views ...*controlv1.VolumeView) {
	var pins []*modelv1.Volume
	for _, v := range views {
		pin := snap.VolumeByName(v.GetVolume().GetName())
		if pin != nil && (hasPinnedData(snap, v) || len(v.GetVolume().GetTasks()) > 0) {
			pins = append(pins, pin)
		}
	}
	users := pinUsersOf(snap, pins...)
	for _, v := range views {
		name := v.GetVolume().GetName()
		services := taskUsers(snap, v, users.needing[name])
		if hasPinnedData(snap, v) {
			services = append(services, users.of(name)...)
		}
		slices.Sort(services)
		v.Services = slices.Compact(services)
	}
}

// hasPinnedData reports whether v is pinned, or is on a host that has joined again while the pin is on the host's former record.
func hasPinnedData(snap *store.Snapshot, v *controlv1.VolumeView) bool {
	pin := snap.VolumeByName(v.GetVolume().GetName())
	return v.GetPinned() || pin != nil && succeedsNodeOf(snap, snap.Node(id.Of(v.GetNode())), pin)
}

// taskUsers returns the service of each task that its node lists for v. An ended task counts, because its successor may need
// the data, unless its slot was removed, or the service does not mount the volume any more, or gets it on another node.
// needing are the services that need the pinned volume with the name of v, sorted.
func taskUsers(snap *store.Snapshot, v *controlv1.VolumeView, needing []string) (services []string) {
	name, pinned := v.GetVolume().GetName(), snap.Volume(id.Of(v.GetVolume().GetId()))
	moved := pinned != nil && !bytes.Equal(pinned.GetNode(), v.GetNode())
	for _, task := range v.GetVolume().GetTasks() {
		t := snap.Task(id.Of(task))
		if t == nil {
			continue
		}
		service := snap.Service(t.Service).GetSpec().GetName()
		if t.Terminal() {
			_, needsPin := slices.BinarySearch(needing, service)
			getsOtherCopy := moved || needsPin && isPinnedElsewhere(snap, v.GetNode(), name)
			if getsOtherCopy || t.Desired == taskstate.Remove || !mayMount(snap, t.Service, name) {
				continue
			}
		}
		services = append(services, service)
	}
	return services
}

// mayMount reports whether new tasks of a service may mount a volume with the name.
func mayMount(snap *store.Snapshot, service id.ID, name string) bool {
	svc := snap.Service(service)
	return !svc.GetRemoving() && slices.ContainsFunc(snap.Revision(service, svc.GetTarget()).GetTemplate().GetContainer().GetMounts(), func(m *modelv1.Mount) bool {
		return featurelevel.IsVolume(m) && (m.GetSource() == name || servicespec.HasPlaceholders(m.GetSource()))
	})
}

// pinUsers has the names of the services that use pinned volumes, by the name of the volume.
type pinUsers struct {
	// needing has the services whose new tasks get the volume, sorted.
	needing map[string][]string
	// running has the service of each task that has the volume and has not ended. The service can be removed already.
	running map[string][]string
}

// pinUsersOf returns the users of pinned volumes. It reads all services and tasks once, unless pins is empty.
func pinUsersOf(snap *store.Snapshot, pins ...*modelv1.Volume) pinUsers {
	if len(pins) == 0 {
		return pinUsers{}
	}
	users, byID := pinUsers{make(map[string][]string), make(map[string][]string)}, make(map[id.ID]string)
	for _, v := range pins {
		byID[id.Of(v.GetId())] = v.GetName()
	}
	wanted := sortedNames(slices.Sorted(maps.Values(byID)))
	for svc := range snap.Services() {
		for name := range neededPins(snap, svc, wanted) {
			users.needing[name] = append(users.needing[name], svc.GetSpec().GetName())
		}
	}
	for _, services := range users.needing {
		slices.Sort(services)
	}
	for t := range snap.Tasks() {
		for _, x := range t.Volumes {
			if name, found := byID[x]; found && !t.Terminal() {
				users.running[name] = append(users.running[name], snap.Service(t.Service).GetSpec().GetName())
			}
		}
	}
	return users
}

// of returns all services that use the pinned volume with the name, sorted.
func (u pinUsers) of(name string) []string {
	services := slices.Concat(u.needing[name], u.running[name])
	slices.Sort(services)
	return slices.Compact(services)
}

// needsPinned reports whether a slot of the service has the pinned volume.
func needsPinned(snap *store.Snapshot, svc *modelv1.Service, name string) bool {
	return neededPins(snap, svc, sortedNames{name})[name]
}

// neededPins returns the pinned volumes among wanted that a slot of the service has, with the option pin or without it.
func neededPins(snap *store.Snapshot, svc *modelv1.Service, wanted sortedNames) map[string]bool {
	mounts := wanted.mountsOf(snap, svc)
	if len(mounts) == 0 {
		return nil
	}
	needed, follower := make(map[string]bool), reconcile.NewFollower(snap, svc)
	for slot := range lookup.Slots(snap, svc) {
		mayFollow := false
		for _, m := range mounts {
			switch name, err := placeholder.VolumeName(m, svc, slot); {
			case err != nil && volumespec.IsPinned(m): // a name that this version cannot read may be any of them
				for _, name := range wanted.candidates(m.GetSource(), "{{") {
					needed[name] = true
				}
			case err != nil || needed[name] || !wanted.has(name):
			case volumespec.IsPinned(m):
				needed[name] = true
			default:
				mayFollow = true
			}
		}
		if mayFollow { // the follower reads the tasks of the service
			for _, v := range follower.Volumes(svc.GetTarget(), slot) {
				if wanted.has(v.GetName()) {
					needed[v.GetName()] = true
				}
			}
		}
		if len(needed) == len(wanted) {
			break
		}
	}
	return needed
}
