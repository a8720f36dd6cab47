package servicespec

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The values of [Difference.Change].
const (
	Added   = "added"
	Removed = "removed"
	Changed = "changed"
)

// A Difference is one thing that a service has gained or lost, or that has changed.
type Difference struct {
	// Change is Added, Removed or Changed. Kind is such as "bind mount" or "health check".
	Change, Kind string
	// Value is such as "/etc:/host:ro". It is printable ASCII of at most 256 bytes, and empty for a setting that is only named.
	Value string
}

// A Version is a service with the template of its target revision. The zero Version is a service that does not exist yet.
type Version struct {
	Service  *modelv1.Service
	Template *modelv1.TaskTemplate
}

// Differences compares two versions of a service for the audit trail. The result has values only for the kinds in accessKinds.
// It names the other settings, unless the service is new. What gives the service more access comes first, then what takes
// access away, then the names.
func Differences(old, next Version) []Difference {
	var wider, narrower []Difference
	for _, k := range accessKinds {
		if k.ofTemplate != nil && old.Template == next.Template { // scaling is frequent
			continue
		}
		gained, lost := compareAccess(k.name, k.list(old), k.list(next))
		if k.restricts {
			gained, lost = lost, gained
		}
		wider, narrower = append(wider, gained...), append(narrower, lost...)
	}
	all := slices.Concat(wider, narrower)
	if old.Service != nil {
		for _, name := range otherSettings(old, next) {
			all = append(all, Difference{Change: Changed, Kind: name})
		}
	}
	return all
}

// compareAccess returns the differences between two lists of one kind, each with the most dangerous one first. An item that
// differs only in what its text does not show counts as gained, and is Changed.
func compareAccess(kind string, old, next []access) (gained, lost []Difference) {
	was, is := hiddenByText(old), hiddenByText(next)
	for _, a := range byDanger(next) {
		if hidden, existed := was[a.identity()]; !existed {
			gained = append(gained, Difference{Added, kind, a.text})
		} else if !slices.Equal(hidden, is[a.identity()]) {
			gained = append(gained, Difference{Changed, kind, a.text})
		}
	}
	for _, a := range byDanger(old) {
		if _, stays := is[a.identity()]; !stays {
			lost = append(lost, Difference{Removed, kind, a.text})
		}
	}
	return gained, lost
}

func hiddenByText(list []access) map[string][]string {
	out := map[string][]string{}
	for _, a := range list {
		out[a.identity()] = append(out[a.identity()], a.hidden)
	}
	for _, hidden := range out {
		slices.Sort(hidden)
	}
	return out
}

// byDanger sorts list, and drops repeated items.
func byDanger(list []access) []access {
	slices.SortFunc(list, func(a, b access) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), strings.Compare(a.identity(), b.identity()))
	})
	return slices.CompactFunc(list, func(a, b access) bool { return a.identity() == b.identity() })
}

// otherSettings returns the names of the changed settings that accessKinds does not cover.
func otherSettings(old, next Version) (names []string) {
	if a, b := old.Template, next.Template; a != b {
		names = slices.Concat(
			changedFields(a.GetContainer().ProtoReflect(), b.GetContainer().ProtoReflect(),
				"image", "mounts", "cap_add", "cap_drop", "devices", "userns", "csi_node", "no_new_privileges", "sysctls", "ulimits"),
			changedFields(a.ProtoReflect(), b.ProtoReflect(), "container", "host_ports", "secrets", "configs", "identity", "defaults"))
		if !equalLists(otherMounts(a), otherMounts(b)) {
			names = append(names, "other mounts")
		}
	}
	a, b := old.Service.GetSpec(), next.Service.GetSpec()
	names = append(names, changedFields(a.ProtoReflect(), b.ProtoReflect(), "name", "labels", "replicated", "ports")...)
	if !maps.Equal(a.GetLabels(), b.GetLabels()) {
		names = append(names, "service labels")
	}
	if !equalLists(old.Service.GetRegistryAuths(), next.Service.GetRegistryAuths()) {
		names = append(names, "registry logins")
	}
	return names
}

// otherMounts returns the mounts that do not give a path of the host to the container.
func otherMounts(t *modelv1.TaskTemplate) []*modelv1.Mount {
	return slices.DeleteFunc(slices.Clone(t.GetContainer().GetMounts()), func(m *modelv1.Mount) bool { return volumespec.HostPath(m) != "" })
}

func equalLists[M proto.Message](a, b []M) bool {
	return slices.EqualFunc(a, b, func(a, b M) bool { return proto.Equal(a, b) })
}
