package volumes

import (
	"fmt"
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// After the end of a pin, a service can start with an empty volume.

// AwaitingPin returns the unpinned volumes of a service whose mount or jobs expect that an operator pins them again, sorted.
// At 0 replicas, all slots count.
func AwaitingPin(snap *store.Snapshot, svc *modelv1.Service) (names []string) {
	if !snap.HasUnpinned() {
		return nil
	}
	present := maps.Collect(slotMounts(withTemplate(snap, svc), lookup.Slots(snap, svc)))
	for mark := range snap.ClaimsOn(store.ClaimUnpinned, "") {
		name := mark.GetKey()
		if present[name] == nil && lookup.SlotCount(svc) > 0 {
			continue
		}
		expectsPin := func(m *modelv1.Mount) bool { return volumespec.Pins(svc, m) || len(waitingJobs(snap, name)) > 0 }
		if slices.ContainsFunc(mountsInAnySlot(snap, svc, name), expectsPin) {
			names = append(names, name)
		}
	}
	return names
}

// emptyPinWarnings returns a warning if an empty volume of n takes the place of an unpinned one. snap does not have the pin yet.
func emptyPinWarnings(snap *store.Snapshot, v *modelv1.NodeVolume, n *modelv1.Node) []string {
	if snap.UnpinnedAt(v.GetName()) == 0 || !v.GetUnused() || v.GetOptions()["device"] != "" {
		return nil
	}
	return []string{fmt.Sprintf(`volume %s is now empty, because node %s had no copy; to choose one that "ctl volume ls --size" lists: %s`,
		v.GetName(), display.NodeName(n), UseCommand("NODE", v.GetName()))}
}

// UseCommand returns the command with which an operator chooses the copy of a volume on the node with a ref.
func UseCommand(ref, name string) string {
	return "ctl volume use " + ref + "/" + name
}
