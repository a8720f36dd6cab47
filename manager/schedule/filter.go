package schedule

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	units "github.com/docker/go-units"

	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/phrase"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A filter excludes nodes for one reason. To add a resource of nodes, add a field to
// Resources and a filter to filters.
type filter struct {
	cause Cause
	// refuses reports whether s accepts no further task of the group.
	refuses func(s *nodeLoad, g *Group) bool
	// reserve adds the reservation of one task to those on its node. It is nil if the
	// result of refuses does not depend on the tasks of the node.
	reserve func(used *Resources, task Resources)
	// words describe the nodes that the filter refuses, for example "2 are down". There is
	// at least one.
	words func(g *Group, refused []*nodeLoad) string
}

// filters contains all filters in the order in which they run. Users see only the first
// one that refuses a node.
var filters = []*filter{
	{
		cause:   Down,
		refuses: func(s *nodeLoad, _ *Group) bool { return s.State == modelv1.NodeState_NODE_STATE_DOWN },
		words:   fixed(phrase.NodeDown, "are down"),
	},
	{
		cause:   Disconnected,
		refuses: func(s *nodeLoad, _ *Group) bool { return s.State != modelv1.NodeState_NODE_STATE_READY },
		words:   fixed("is not connected", "are not connected"),
	},
	{
		cause:   ShuttingDown,
		refuses: func(s *nodeLoad, _ *Group) bool { return s.Stopping },
		words:   fixed("is shutting down", "are shutting down"),
	},
	{
		cause:   Blocked,
		refuses: func(s *nodeLoad, _ *Group) bool { return s.Fault != nil },
		words:   faultWords(func(s *nodeLoad) *nodefault.Row { return s.Fault }),
	},
	{
		cause: Paused,
		refuses: func(s *nodeLoad, g *Group) bool {
			return s.Availability == modelv1.Availability_AVAILABILITY_PAUSE && !g.NeededOn[s.ID]
		},
		words: fixed("is paused", "are paused"),
	},
	{
		cause: Drained,
		refuses: func(s *nodeLoad, g *Group) bool {
			return s.Availability == modelv1.Availability_AVAILABILITY_DRAIN && !g.NeededOn[s.ID]
		},
		words: fixed("is drained", "are drained"),
	},
	{
		cause:   Faulty,
		refuses: func(s *nodeLoad, g *Group) bool { return s.Condition != 0 && !g.toleratesCondition(&s.Node) },
		words: func(_ *Group, refused []*nodeLoad) string {
			return countEach(refused, func(s *nodeLoad) modelv1.NodeConditionType { return s.Condition }, ConditionText)
		},
	},
	{
		cause:   OldVersion,
		refuses: func(s *nodeLoad, g *Group) bool { return s.FeatureLevel < g.FeatureLevel },
		words: func(g *Group, refused []*nodeLoad) string {
			older := fmt.Sprintf("an older version, and the service needs feature level %d", g.FeatureLevel)
			return count(len(refused), "runs "+older, "run "+older)
		},
	},
	{
		cause:   NoNetworks,
		refuses: func(s *nodeLoad, g *Group) bool { return g.Networks && s.NetworkFault != nil },
		words:   faultWords(func(s *nodeLoad) *nodefault.Row { return s.NetworkFault }),
	},
	{
		cause:   NoUserns,
		refuses: func(s *nodeLoad, g *Group) bool { return g.UserNamespace && s.UsernsFault != "" },
		words: func(_ *Group, refused []*nodeLoad) string {
			return countEach(refused, func(s *nodeLoad) string { return s.UsernsFault }, func(fault string) (one, many string) {
				fault = "cannot run containers with user namespaces: " + cutCause(fault)
				return fault, fault
			})
		},
	},
	{
		cause:   NoMemoryLimits,
		refuses: func(s *nodeLoad, g *Group) bool { return g.LimitsMemory && s.MemoryFault != nil },
		words:   faultWords(func(s *nodeLoad) *nodefault.Row { return s.MemoryFault }),
	},
	{
		cause:   NoEncryption,
		refuses: func(s *nodeLoad, g *Group) bool { return g.Networks && g.Encrypted && !s.Encrypts },
		words:   fixed("cannot encrypt the packets of networks", "cannot encrypt the packets of networks"),
	},
	{
		cause:   NoIPv4,
		refuses: func(s *nodeLoad, g *Group) bool { return g.Networks && !g.Encrypted && s.OnlyIPv6 },
		words:   fixed("has no IPv4 address, which networks without encryption need", "have no IPv4 address, which networks without encryption need"),
	},
	{
		cause:   Unreadable,
		refuses: func(_ *nodeLoad, g *Group) bool { return g.Unreadable != "" },
		words: func(g *Group, refused []*nodeLoad) string {
			unknown := "cannot be checked: " + cutCause(g.Unreadable)
			return count(len(refused), unknown, unknown)
		},
	},
	{
		cause:   ViolatedConstraint,
		refuses: func(s *nodeLoad, g *Group) bool { return g.ViolatedConstraint(&s.Node) != "" && !g.NeededOn[s.ID] },
		words: func(g *Group, refused []*nodeLoad) string {
			return countEach(refused, func(s *nodeLoad) string { return g.ViolatedConstraint(&s.Node) }, func(c string) (one, many string) {
				c = cutCause(c)
				return "does not satisfy " + c, "do not satisfy " + c
			})
		},
	},
	platformFilter,
	deviceFilter,
	volumeFilter,
	obstacleFilter,
	otherUserFilter,
	driverFilter,
	topologyFilter,
	attachmentLimit,
	{
		cause: LacksCPU,
		refuses: func(s *nodeLoad, g *Group) bool {
			return g.Reserve.NanoCPUs > 0 && g.Reserve.NanoCPUs > s.Capacity.NanoCPUs-s.used.NanoCPUs
		},
		reserve: func(used *Resources, task Resources) { used.NanoCPUs += task.NanoCPUs },
		words: func(g *Group, refused []*nodeLoad) string {
			cpus := "less than " + strconv.FormatFloat(float64(g.Reserve.NanoCPUs)/1e9, 'f', -1, 64) + " CPUs free"
			return count(len(refused), "has "+cpus, "have "+cpus)
		},
	},
	{
		cause: LacksMemory,
		refuses: func(s *nodeLoad, g *Group) bool {
			return g.Reserve.MemoryBytes > 0 && g.Reserve.MemoryBytes > s.Capacity.MemoryBytes-s.used.MemoryBytes
		},
		reserve: func(used *Resources, task Resources) { used.MemoryBytes += task.MemoryBytes },
		words: func(g *Group, refused []*nodeLoad) string {
			memory := "less than " + units.BytesSize(float64(g.Reserve.MemoryBytes)) + " of memory free"
			return count(len(refused), "has "+memory, "have "+memory)
		},
	},
	genericFilter,
	{
		cause:   PortInUse,
		refuses: func(s *nodeLoad, g *Group) bool { return s.usedPort(g) != "" },
		reserve: func(used *Resources, task Resources) { used.Ports = append(used.Ports, task.Ports...) },
		words: func(g *Group, refused []*nodeLoad) string {
			return countEach(refused, func(s *nodeLoad) string { return s.usedPort(g) }, func(port string) (one, many string) {
				return "already uses port " + port, "already use port " + port
			})
		},
	},
	replicaLimit,
	unreachableFilter, // last, so that it refuses only nodes that could run the task
}

// usedPort returns the first port of the group that another task of the node has, or "".
func (l *nodeLoad) usedPort(g *Group) string {
	for _, p := range g.Reserve.Ports {
		if slices.Contains(l.used.Ports, p) {
			return p.String()
		}
	}
	return ""
}

// replicaLimit limits the replicas of a service per node.
var replicaLimit = &filter{
	cause: ReplicaLimit,
	refuses: func(s *nodeLoad, g *Group) bool {
		return g.MaxPerNode > 0 && uint64(s.byService[g.Service]+s.vacating[g.Service]) >= g.MaxPerNode
	},
	reserve: func(*Resources, Resources) {}, // nodeLoad.byService has the replicas
	words: func(g *Group, refused []*nodeLoad) string {
		maximum := fmt.Sprintf("the maximum of %d replicas", g.MaxPerNode)
		if g.MaxPerNode == 1 {
			maximum = "the maximum of 1 replica"
		}
		return count(len(refused), "has "+maximum, "have "+maximum)
	},
}

// reserving contains the filters whose result changes while tasks are placed, and fixedFilters
// the others.
var (
	reserving    = slices.DeleteFunc(slices.Clone(filters), func(f *filter) bool { return f.reserve == nil })
	fixedFilters = slices.DeleteFunc(slices.Clone(filters), func(f *filter) bool { return f.reserve != nil })
)

// accepts reports whether none of the filters in list refuses one more task of the group.
// It records the first one that does, for explain.
func (l *nodeLoad) accepts(g *Group, list []*filter) bool {
	for _, f := range list {
		if f.refuses(l, g) {
			l.refusal = f
			return false
		}
	}
	return true
}

// reason describes why one of the filters in list refuses one more task of the group, for
// example "has a full disk". It is empty if none does.
func (l *nodeLoad) reason(g *Group, list []*filter) (text string, lacksResources bool) {
	if l.accepts(g, list) {
		return "", false
	}
	return strings.TrimPrefix(l.refusal.words(g, []*nodeLoad{l}), "1 "), l.refusal.reserve != nil
}

// explain returns the outcome for a task that all nodes have refused. The reason is for
// users: "no suitable node among 5 (2 are down, 3 do not satisfy node.role==manager)". It
// counts every node once.
func explain(g *Group, nodes []*nodeLoad) (out Outcome) {
	if len(nodes) == 0 {
		return Outcome{Reason: "no suitable node: the cluster has no nodes"}
	}
	var parts []string
	refused := make([]*nodeLoad, 0, len(nodes))
	for _, f := range filters {
		refused = refused[:0]
		for _, l := range nodes {
			if l.refusal == f {
				refused = append(refused, l)
			}
		}
		if len(refused) > 0 {
			parts = append(parts, f.words(g, refused))
			out.LacksResources = out.LacksResources || f.reserve != nil
		}
	}
	unreachable := slices.IndexFunc(nodes, func(l *nodeLoad) bool { return l.refusal == unreachableFilter })
	out.FitsOnUnreachable = unreachable >= 0
	if out.Reason = cmp.Or(g.storageReason(nodes), g.pinReason(nodes)); out.Reason != "" {
		return out
	}
	out.Reason = fmt.Sprintf("no suitable node among %d (%s)", len(nodes), strings.Join(parts, ", "))
	if out.FitsOnUnreachable {
		out.Reason += "; it would fit on " + cutCause(nodes[unreachable].Hostname) + ", which is unreachable"
	}
	return out
}

// fixed returns the words of a filter whose text is always the same.
func fixed(one, many string) func(*Group, []*nodeLoad) string {
	return func(_ *Group, refused []*nodeLoad) string { return count(len(refused), one, many) }
}

// count returns "1 is down" or "2 are down".
func count(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return strconv.Itoa(n) + " " + many
}

// Each waiting task stores its reason, so the number of causes per filter and the length in
// bytes of a quoted text are limited. The rest is replaced by "…".
const (
	maxCauses    = 8
	maxCauseText = 120
)

// cutCause limits a text from a template.
func cutCause(text string) string {
	if len(text) > maxCauseText {
		return strings.ToValidUTF8(text[:maxCauseText], "") + "…"
	}
	return text
}

// countEach counts the refused nodes by cause, in the order of the causes.
func countEach[C cmp.Ordered](refused []*nodeLoad, cause func(*nodeLoad) C, words func(C) (one, many string)) string {
	nodes := make(map[C]int)
	for _, l := range refused {
		nodes[cause(l)]++
	}
	var parts []string
	for i, c := range slices.Sorted(maps.Keys(nodes)) {
		if i == maxCauses {
			parts = append(parts, "…")
			break
		}
		one, many := words(c)
		parts = append(parts, count(nodes[c], one, many))
	}
	return strings.Join(parts, ", ")
}
