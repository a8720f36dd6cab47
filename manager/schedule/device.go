package schedule

import (
	"maps"
	"slices"
	"strconv"
)

// deviceFilter refuses nodes that do not offer a device of the group. Several tasks of a node can have
// the same device, as with "docker run --device"; to limit them, a service reserves a generic resource.
var deviceFilter = &filter{
	cause:   NoDevice,
	refuses: func(s *nodeLoad, g *Group) bool { return g.missingDevice(&s.Node) != "" },
	words: func(g *Group, refused []*nodeLoad) string {
		return countEach(refused, func(s *nodeLoad) string { return g.missingDevice(&s.Node) }, func(device string) (one, many string) {
			device = cutCause(device)
			return "does not offer device " + device, "do not offer device " + device
		})
	},
}

// missingDevice returns the first device of the group that n does not offer, or "".
func (g *Group) missingDevice(n *Node) string {
	for _, d := range g.Devices {
		if !slices.Contains(n.Devices, d) {
			return d
		}
	}
	return ""
}

// genericFilter refuses nodes that have too little of a generic resource left.
var genericFilter = &filter{
	cause:   LacksGeneric,
	refuses: func(s *nodeLoad, g *Group) bool { return s.lackingKind(g) != "" },
	reserve: func(used *Resources, task Resources) {
		if len(task.Generic) > 0 && used.Generic == nil {
			used.Generic = make(map[string]int64)
		}
		for kind, n := range task.Generic {
			used.Generic[kind] += n
		}
	},
	words: func(g *Group, refused []*nodeLoad) string {
		return countEach(refused, func(s *nodeLoad) string { return s.lackingKind(g) }, func(kind string) (one, many string) {
			less := "less than " + strconv.FormatInt(g.Reserve.Generic[kind], 10) + " " + cutCause(kind) + " free"
			return "has " + less, "have " + less
		})
	},
}

// lackingKind returns the first kind of generic resource of which the node has too little left for one
// more task of the group, or "".
func (l *nodeLoad) lackingKind(g *Group) string {
	if len(g.Reserve.Generic) == 0 {
		return ""
	}
	for _, kind := range slices.Sorted(maps.Keys(g.Reserve.Generic)) {
		if g.Reserve.Generic[kind] > l.Capacity.Generic[kind]-l.used.Generic[kind] {
			return kind
		}
	}
	return ""
}
