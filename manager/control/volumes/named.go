package volumes

import (
	"bytes"
	"maps"
	"math"
	"slices"
	"sort"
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

// slotMark is anySlot as it appears in a name. A name with this mark is a pattern.
var slotMark = strconv.FormatUint(anySlot, 10)

// sortedNames are the names of volumes, sorted and unique. A request for many volumes reads each service once, and looks up
// the service's mounts here.
type sortedNames []string

func (s sortedNames) has(name string) bool {
	_, found := slices.BinarySearch(s, name)
	return found
}

// candidates returns the names that text can stand for, if the text varies from the first mark on.
func (s sortedNames) candidates(text, mark string) sortedNames {
	prefix, _, varies := strings.Cut(text, mark)
	prefix = strings.TrimSpace(prefix) // as "{{-" does
	first, found := slices.BinarySearch(s, prefix)
	switch rest := s[first:]; {
	case varies:
		return rest[:sort.Search(len(rest), func(i int) bool { return !strings.HasPrefix(rest[i], prefix) })]
	case found:
		return rest[:1]
	}
	return nil
}

// mountsOf returns the mounts of new tasks of a service that may have one of the names. It does not expand placeholders,
// which is the expensive step.
func (s sortedNames) mountsOf(snap *store.Snapshot, svc *modelv1.Service) (mounts []*modelv1.Mount) {
	if svc.GetRemoving() {
		return nil
	}
	for _, m := range snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate().GetContainer().GetMounts() {
		if featurelevel.IsVolume(m) && len(s.candidates(m.GetSource(), "{{")) > 0 {
			mounts = append(mounts, m)
		}
	}
	return mounts
}

// addNamingServices adds to each volume the services whose mounts name it, with or without a task. So "ctl volume prune" keeps
// the data of a service that is scaled down. The managers still remove such a volume on request, as Docker does.
func addNamingServices(snap *store.Snapshot, views ...*controlv1.VolumeView) {
	byName, nodes := make(map[string][]*controlv1.VolumeView), make(map[id.ID]bool)
	for _, v := range views {
		// The former copy of a pinned volume needs no service, because prune keeps it.
		if name := v.GetVolume().GetName(); len(v.GetVolume().GetId()) == 0 || !isPinnedElsewhere(snap, v.GetNode(), name) {
			byName[name], nodes[id.Of(v.GetNode())] = append(byName[name], v), true
		}
	}
	names := sortedNames(slices.Sorted(maps.Keys(byName)))
	// add adds a service to the volumes that match a pattern on a node. The zero id means all nodes.
	add := func(svc *modelv1.Service, pattern string, on id.ID) {
		for _, name := range names.candidates(pattern, slotMark) {
			for _, v := range byName[name] {
				if node := id.Of(v.GetNode()); (on.IsZero() || on == node) && matchesVolume(pattern, name, node) {
					addService(v, svc.GetSpec().GetName())
				}
			}
		}
	}
	for svc := range snap.Services() {
		for _, m := range names.mountsOf(snap, svc) {
			if pattern, err := placeholder.VolumeName(m, svc, anySlot); err == nil {
				add(svc, pattern, id.ID{})
				continue
			}
			for node := range nodes {
				pattern, _ := placeholder.VolumeNameOn(m, svc, anySlot, snap.Node(node)) // a name with the task stays empty
				add(svc, pattern, node)
			}
		}
	}
}

// addService adds a service to the sorted services of a volume, unless it is there.
func addService(v *controlv1.VolumeView, service string) {
	if at, found := slices.BinarySearch(v.GetServices(), service); !found {
		v.Services = slices.Insert(v.Services, at, service)
	}
}

// matchesVolume reports whether pattern, a name in anySlot, is name in some slot. The slot of a global service is the id of its node.
func matchesVolume(pattern, name string, node id.ID) bool {
	slot, found := slotIn(pattern, name)
	if !found {
		return pattern == name
	}
	return strings.Trim(slot, "0123456789") == "" || slot == node.String()
}

// slotIn returns the text that name has in place of each slotMark of pattern. It does not allocate, because a pattern that
// begins with the slot is compared with all names.
func slotIn(pattern, name string) (slot string, found bool) {
	marks := strings.Count(pattern, slotMark)
	fixed := len(pattern) - marks*len(slotMark)
	if marks == 0 || len(name) < fixed+marks {
		return "", false
	}
	slot = name[strings.Index(pattern, slotMark):][:(len(name)-fixed)/marks]
	for range marks {
		var text string
		text, pattern, _ = strings.Cut(pattern, slotMark)
		if !strings.HasPrefix(name, text) || !strings.HasPrefix(name[len(text):], slot) {
			return "", false
		}
		name = name[len(text)+len(slot):]
	}
	return slot, name == pattern
}

// isPinnedElsewhere reports whether the volume with a name is pinned to another node. That is open while an operator can still
// choose this node.
func isPinnedElsewhere(snap *store.Snapshot, node []byte, name string) bool {
	pinned := snap.VolumeByName(name)
	return pinned != nil && !bytes.Equal(pinned.GetNode(), node) && !mayChoose(snap, pinned, snap.Node(id.Of(node)))
}
