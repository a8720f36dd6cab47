// Package featurelevel decides which features a cluster may use while its managers and
// agents run different versions of the program.
//
// A feature level is a number. Each program supports levels up to its highest one, and
// the cluster state contains the current level. Managers use the features of a level only
// when the cluster has reached it. Until then an operator can go back to the previous
// version. The level rises when every manager supports the next one, and never falls.
//
// Agents may stay at an older version. A revision whose template uses a new feature
// states the level that its agent needs. The scheduler does not place it on a node with
// an older agent, which would ignore the new field and report the task as running.
//
// A setting declares its level in one place: at its field in the .proto file, as in [(level) = 7]. Clients and managers
// pass each request to [Needs], which reads these options. level.proto describes them.
//
// The package reads plain objects and times, and writes nothing.
package featurelevel

import (
	"iter"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The feature levels that the program works with. Only manager/store knows what the earlier ones mean.
const (
	// Floor is the level of the previous release, version 0.4. The program works only with swarms, managers and agents at this level or above.
	Floor uint32 = 6
	// Seventh is the level of version 0.5. The changelog lists what it adds.
	Seventh uint32 = 7
)

// unstated is the level of a record that has none.
const unstated uint32 = 1

// FloorVersion is the first version that supports Floor.
const FloorVersion = "0.4"

// RaiseAfter is how long every manager must have supported a level before the leader
// raises the cluster to it. In this time an operator can still go back to the previous
// version.
const RaiseAfter = 24 * time.Hour

// OfTemplate returns the lowest level at which an agent can run t. It is at least Floor, because a manager that was downgraded
// accepts agents below the floor.
func OfTemplate(t *modelv1.TaskTemplate) uint32 { return max(Floor, Highest(t).Level) }

// OfNode returns the highest level that a node's agent supports.
func OfNode(d *modelv1.NodeDescription) uint32 { return max(unstated, d.GetFeatureLevel()) }

// HasSupportedAgent reports whether a node has reported an agent at the floor or above. It is false for a node that has just
// joined, and for one whose record is from an agent that the managers refuse.
func HasSupportedAgent(n *modelv1.Node) bool { return OfNode(n.GetDescription()) >= Floor }

// HasOlderAgent reports whether a node has reported an agent that does not support a level.
func HasOlderAgent(n *modelv1.Node, level uint32) bool {
	return n.GetDescription().GetVersion() != "" && OfNode(n.GetDescription()) < level
}

// OfMember returns the highest level that a manager supports.
func OfMember(m *modelv1.Member) uint32 { return max(unstated, m.GetFeatureLevel()) }

// OfCluster returns the level of the cluster.
func OfCluster(c *modelv1.Cluster) uint32 { return max(unstated, c.GetFeatureLevel()) }

// Managers describes the levels that the managers of a cluster support.
type Managers struct {
	// Common is the highest level that all managers support. Newest is the highest level
	// that any of them supports. Both are 1 without managers.
	Common, Newest uint32
	// Since is the log time, in Unix nanoseconds, at which the level of a manager last
	// changed. All managers have supported Common at least since then.
	Since int64
}

// Compare returns the levels that the members support.
func Compare(members iter.Seq[*modelv1.Member]) Managers {
	found := Managers{}
	for m := range members {
		level := OfMember(m)
		found.Newest = max(found.Newest, level)
		if found.Common == 0 || level < found.Common {
			found.Common = level
		}
		found.Since = max(found.Since, knownSince(m))
	}
	found.Common, found.Newest = max(found.Common, unstated), max(found.Newest, unstated)
	return found
}

// knownSince returns the log time since which a member supports its level.
func knownSince(m *modelv1.Member) int64 {
	if since := m.GetFeatureLevelSince(); since != 0 {
		return since
	}
	return m.GetMeta().GetCreatedAt()
}

// RaiseAt returns the log time at which the leader raises the cluster to the level that
// all managers support. ok is false if the cluster has reached that level.
func (m Managers) RaiseAt(c *modelv1.Cluster) (at time.Time, ok bool) {
	return time.Unix(0, m.Since).Add(RaiseAfter), m.Common > OfCluster(c)
}
