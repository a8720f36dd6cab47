package volumes

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/featurelevel"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// anySlot is a slot that no service has. In the name of a volume, it marks the place of the slot.
const anySlot uint64 = math.MaxUint64

// addNamingServices adds to each volume the services whose mounts name it, with or without a task. So "ctl volume prune" keeps
// the data of a service that is scaled down. The managers still remove such a volume on request, as Docker does.
func addNamingServices(snap *store.Snapshot, views ...*controlv1.VolumeView) {
	for svc := range snap.Services() {
		for _, pattern := range volumePatterns(snap, svc) {
			for _, v := range views {
				name := v.GetVolume().GetName()
				wasPinned := len(v.GetVolume().GetId()) > 0 // prune keeps it for that reason
				if !matchesVolume(pattern, name, idOf(v.GetNode())) || wasPinned && usesPinElsewhere(snap, svc, v.GetNode(), name) {
					continue
				}
				if at, found := slices.BinarySearch(v.GetServices(), svc.GetSpec().GetName()); !found {
					v.Services = slices.Insert(v.Services, at, svc.GetSpec().GetName())
				}
			}
		}
	}
}

// volumePatterns returns the names of the volumes of a service in anySlot, except those that depend on a node or a task.
func volumePatterns(snap *store.Snapshot, svc *modelv1.Service) (patterns []string) {
	if svc.GetRemoving() {
		return nil
	}
	for _, m := range snap.Revision(idOf(svc.GetId()), svc.GetTarget()).GetTemplate().GetContainer().GetMounts() {
		if !featurelevel.IsVolume(m) {
			continue
		}
		if pattern, err := exec.VolumeName(m, svc, anySlot); err == nil {
			patterns = append(patterns, pattern)
		}
	}
	return patterns
}

// matchesVolume reports whether a result of volumePatterns is the name in some slot. The slot of a global service is the id of its node.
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

// usesPinElsewhere reports whether new tasks of a service get a pinned volume of another node instead of the volume with its
// name on this node. That is open while an operator can still choose this node.
func usesPinElsewhere(snap *store.Snapshot, svc *modelv1.Service, node []byte, name string) bool {
	pinned := snap.VolumeByName(name)
	return pinned != nil && !bytes.Equal(pinned.GetNode(), node) && !mayChoose(snap, pinned, snap.Node(idOf(node))) && needsPinned(snap, svc, name)
}
