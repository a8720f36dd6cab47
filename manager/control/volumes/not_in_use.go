package volumes

import (
	"fmt"
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// addNotInUse gives a fault to each pinned volume that has its data, but is not the copy in use: a restored swarm has found
// another copy too, the data is older, or a service runs on another copy.
func addNotInUse(snap *store.Snapshot, views ...*controlv1.VolumeView) {
	bypassed := Bypassed(snap)
	isMember := func(node []byte) bool { return snap.Node(id.Of(node)) != nil }
	for _, view := range views {
		name := view.GetVolume().GetName()
		switch b, isBypassed := bypassed[name]; {
		case !view.GetPinned() || view.GetFault() != "":
		case slices.ContainsFunc(snap.VolumeByName(name).GetAlsoOn(), isMember):
			view.Fault = "another node also has data; choose a copy with: " + phrase.PinCommand(name)
		case snap.VolumeByName(name).GetOlder():
			view.Fault = olderFault(snap, snap.VolumeByName(name))
		case isBypassed:
			service := b.Service
			view.Fault = fmt.Sprintf("%s; see: ctl explain %s", b, service)
		}
	}
}

// A Bypass is a service that runs on its own copy of a pinned volume.
type Bypass struct{ Service, node string }

func (b Bypass) String() string {
	return fmt.Sprintf("service %s runs on the copy of node %s, and not on the pinned one", b.Service, b.node)
}

// Bypassed returns the pinned volumes that no replicated service uses, while such a service runs on another copy. The key is the
// name of the volume. If another service uses the pin, the two services only share a name.
func Bypassed(snap *store.Snapshot) map[string]Bypass {
	bypassed, used := map[string]Bypass{}, map[id.ID]bool{}
	for svc := range snap.Services() {
		if svc.GetSpec().GetReplicated() == nil {
			continue
		}
		var tasks []*store.Task
		for t := range snap.TasksByService(id.Of(svc.GetId())) {
			if !t.HoldsReplica() {
				continue
			}
			tasks = append(tasks, t)
			for _, x := range t.Volumes {
				used[x] = true
			}
		}
		for _, o := range OwnVolumes(snap, svc, tasks) {
			bypassed[o.Pinned.GetName()] = Bypass{svc.GetSpec().GetName(), display.NodeNameOf(snap, o.Tasks[0].Node)}
		}
	}
	maps.DeleteFunc(bypassed, func(name string, _ Bypass) bool { return used[id.Of(snap.VolumeByName(name).GetId())] })
	return bypassed
}
