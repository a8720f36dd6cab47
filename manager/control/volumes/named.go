package volumes

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// anySlot is a slot that no service has. In the name of a volume, it marks the place of the slot.
const anySlot uint64 = math.MaxUint64

// addNamingServices adds to each volume the services whose mounts name it, with or without a task. So "ctl volume prune" keeps
// the data of a service that is scaled down. The managers still remove such a volume on request, as Docker does.
func addNamingServices(snap *store.Snapshot, views ...*controlv1.VolumeView) {
	byNode := make(map[id.ID][]*controlv1.VolumeView)
	for _, v := range views {
		// The former copy of a pinned volume needs no service, because prune keeps it.
		if len(v.GetVolume().GetId()) == 0 || !isPinnedElsewhere(snap, v.GetNode(), v.GetVolume().GetName()) {
			byNode[idOf(v.GetNode())] = append(byNode[idOf(v.GetNode())], v)
		}
	}
	for svc := range snap.Services() {
		for _, m := range snap.Revision(idOf(svc.GetId()), svc.GetTarget()).GetTemplate().GetContainer().GetMounts() {
			if svc.GetRemoving() || !featurelevel.IsVolume(m) {
				continue
			}
			pattern, err := placeholder.VolumeName(m, svc, anySlot)
			for node, found := range byNode {
				if err != nil { // a name with the id of a task stays empty, and matches no volume
					pattern, _ = placeholder.VolumeNameOn(m, svc, anySlot, snap.Node(node))
				}
				addService(found, pattern, svc.GetSpec().GetName())
			}
		}
	}
}

// addService adds a service to the volumes that match its pattern.
func addService(views []*controlv1.VolumeView, pattern, service string) {
	for _, v := range views {
		if !matchesVolume(pattern, v.GetVolume().GetName(), idOf(v.GetNode())) {
			continue
		}
		if at, found := slices.BinarySearch(v.GetServices(), service); !found {
			v.Services = slices.Insert(v.Services, at, service)
		}
	}
}

// matchesVolume reports whether pattern, a name in anySlot, is name in some slot. The slot of a global service is the id of its node.
func matchesVolume(pattern, name string, node id.ID) bool {
	mark := strconv.FormatUint(anySlot, 10)
	before, _, varies := strings.Cut(pattern, mark)
	rest, found := strings.CutPrefix(name, before)
	if !varies || !found {
		return pattern == name
	}
	for n := 1; n <= len(rest) && '0' <= rest[n-1] && rest[n-1] <= '9'; n++ {
		if strings.ReplaceAll(pattern, mark, rest[:n]) == name {
			return true
		}
	}
	return strings.ReplaceAll(pattern, mark, node.String()) == name
}

// isPinnedElsewhere reports whether the volume with a name is pinned to another node. That is open while an operator can still
// choose this node.
func isPinnedElsewhere(snap *store.Snapshot, node []byte, name string) bool {
	pinned := snap.VolumeByName(name)
	return pinned != nil && !bytes.Equal(pinned.GetNode(), node) && !mayChoose(snap, pinned, snap.Node(idOf(node)))
}

// usesPinElsewhere reports whether new tasks of a service get a pinned volume of another node instead of the volume with its
// name on this node.
func usesPinElsewhere(snap *store.Snapshot, svc *modelv1.Service, node []byte, name string) bool {
	return isPinnedElsewhere(snap, node, name) && needsPinned(snap, svc, name)
}
