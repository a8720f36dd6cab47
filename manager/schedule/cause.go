package schedule

import (
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/constraint"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Cause is the kind of a reason why a node gets no task, for code that suggests what to do about it.
type Cause uint8

// The causes. None means that the node may get a task.
const (
	None Cause = iota
	Down
	Disconnected
	ShuttingDown
	Blocked // the node has a fault that keeps all tasks away
	Paused
	Drained
	Faulty // the node has a condition
	OldVersion
	NoNetworks
	NoUserns       // the node cannot run containers with user namespaces
	NoMemoryLimits // the node has no memory cgroup
	NoEncryption
	NoIPv4
	Unreadable
	ViolatedConstraint
	OtherPlatform
	NoDevice
	OtherVolume
	LacksCPU
	LacksMemory
	LacksGeneric // too little of a resource that operators define
	PortInUse
	ReplicaLimit
	VolumeUnavailable // no node can get a cluster volume now
	VolumeInUse       // a task on another node needs a cluster volume
	NoDriver          // the node has no working plugin for a cluster volume
	OtherTopology     // the node does not reach a cluster volume
	VolumeLimit       // the node has too many cluster volumes
	Unreachable       // the task would run, but other nodes could not reach it
)

// Cause returns the reason that an operator must correct first for node to get a task of the group, and its text. If there
// are several, it can differ from that of Refusal: a constraint, a platform or a device comes first, because the task is not meant for
// such a node, and the availability last, because it helps only if nothing else is wrong.
func (b *Board) Cause(g *Group, node id.ID) (cause Cause, reason string) {
	l := b.byID[node]
	if l == nil {
		return None, ""
	}
	if reason, _ = l.reason(g, filtersByCause); reason == "" {
		return None, ""
	}
	return l.refusal.cause, reason
}

// filtersByCause contains all filters in the order of Cause.
var filtersByCause = slices.SortedStableFunc(slices.Values(filters), func(a, b *filter) int {
	order := map[Cause]int{ViolatedConstraint: -1, OtherPlatform: -1, NoDevice: -1, Paused: 1, Drained: 1,
		NoDriver: 2, OtherTopology: 2} // a drained node runs no plugin
	return order[a.cause] - order[b.cause]
})

// MissingLabels returns the labels, as "KEY=VALUE", with which node would get a task of the group if it is active. It
// returns none if labels are not enough, or if a label of the node must change, because other tasks may depend on it.
func (b *Board) MissingLabels(g *Group, node id.ID) (missing []string) {
	if b.byID[node] == nil {
		return nil
	}
	l := *b.byID[node]
	l.Availability, l.Labels = modelv1.Availability_AVAILABILITY_ACTIVE, make(map[string]string)
	maps.Copy(l.Labels, b.byID[node].Labels)
	for _, c := range g.Constraints {
		if _, has := l.Labels[c.Label]; c.Attribute == constraint.NodeLabel && !c.Negated && !has {
			l.Labels[c.Label], missing = c.Value, append(missing, c.Label+"="+c.Value)
		}
	}
	if !l.accepts(g, filters) {
		return nil
	}
	return missing
}
