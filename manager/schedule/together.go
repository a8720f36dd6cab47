package schedule

import (
	"maps"
	"slices"
)

// Together returns the requirements of a node that runs one task of each group. The spread is that of the first group.
func Together(g Group, others ...Group) Group {
	generic := make(map[string]int64)
	maps.Copy(generic, g.Reserve.Generic)
	for _, o := range others {
		g.FeatureLevel = max(g.FeatureLevel, o.FeatureLevel)
		g.Networks, g.UserNamespace, g.LimitsMemory = g.Networks || o.Networks, g.UserNamespace || o.UserNamespace, g.LimitsMemory || o.LimitsMemory
		g.Constraints, g.Devices = slices.Concat(g.Constraints, o.Constraints), slices.Concat(g.Devices, o.Devices)
		g.Reserve.NanoCPUs += o.Reserve.NanoCPUs
		g.Reserve.MemoryBytes += o.Reserve.MemoryBytes
		g.Reserve.Ports = slices.Concat(g.Reserve.Ports, o.Reserve.Ports)
		for kind, amount := range o.Reserve.Generic {
			generic[kind] += amount
		}
	}
	g.Reserve.Generic = generic
	return g
}

// Suits reports whether n could run a task of the group if it were ready and had no other tasks.
func (g *Group) Suits(n *Node) bool {
	for i, port := range g.Reserve.Ports {
		if slices.Contains(g.Reserve.Ports[:i], port) {
			return false
		}
	}
	for kind, amount := range g.Reserve.Generic {
		if amount > n.Capacity.Generic[kind] {
			return false
		}
	}
	return g.ViolatedConstraint(n) == "" && g.Reserve.NanoCPUs <= n.Capacity.NanoCPUs && g.Reserve.MemoryBytes <= n.Capacity.MemoryBytes
}
