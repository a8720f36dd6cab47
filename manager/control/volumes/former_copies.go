package volumes

import (
	"bytes"
	"slices"

	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// FormerCopies returns the names of the first nodes that have last reported data of an ended pin of the volume.
func FormerCopies(snap *store.Snapshot, name string) (nodes []string) {
	for n := range snap.Nodes() {
		if data := n.GetDescription().GetVolumes()[name]; len(data) > 0 && !bytes.Equal(data, snap.VolumeByName(name).GetId()) {
			nodes = append(nodes, display.NodeName(n))
		}
	}
	slices.Sort(nodes)
	return firstOf(slices.Compact(nodes))
}

// Unpinned returns the volumes of a service that an operator has unpinned and not pinned again, sorted.
func Unpinned(snap *store.Snapshot, svc *modelv1.Service) (names []string) {
	if !snap.HasUnpinned() {
		return nil
	}
	for name := range slotMounts(withTemplate(snap, svc), lookup.Slots(snap, svc)) {
		if snap.UnpinnedAt(name) != 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
