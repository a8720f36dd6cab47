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
// A setting declares its level in one place: at its field in the .proto file, as in [(level) = 4]. Clients and managers
// pass each request to [Needs], which reads these options. level.proto describes them.
//
// The package reads plain objects and times, and writes nothing.
package featurelevel

import (
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The feature levels.
const (
	// First is the level of commit 5b875d3. Programs of this level do not report it.
	First uint32 = 1
	// Second is the level of commit dafcc251. It adds the operation that raises the level,
	// snapshots of format 2, defaults that belong to a revision, placeholders for the platform of
	// a node, networks, published ports, settings for name resolution, secrets, configs, volumes,
	// health checks, log drivers, init processes, devices, generic resources, limits for swap
	// space and exclusive services.
	Second uint32 = 2
	// Third is the level of version 0.1 (commits 83f45775 and 2779dd64). It adds checks of changed
	// volume options, mounts that wait for the node of a pinned volume, the spelling of a service by clients of Docker's API,
	// the option encrypted of networks, updates of jobs that have run since they were read, version 2 of the defaults of containers,
	// the removal of gone nodes, and scheduled backups.
	Third uint32 = 3
	// Fourth is the level of version 0.2 (commit e8840b57). It adds the roles and memories of tasks, drains with a deadline, teams, logins,
	// user namespaces, trusted images, identities of services and the schedule for root rotations.
	Fourth uint32 = 4
	// Fifth is the level of version 0.3 (commits 6ba5c21e and b260977a). docs/upgrade.md lists what it adds.
	Fifth uint32 = 5
	// Sixth is the level of version 0.4 (commit 72de9807). docs/upgrade.md lists what it adds.
	Sixth uint32 = 6
)

// RaiseAfter is how long every manager must have supported a level before the leader
// raises the cluster to it. In this time an operator can still go back to the previous
// version.
const RaiseAfter = 24 * time.Hour

// OfTemplate returns the lowest level at which an agent can run t. It can be higher than the level that a request with t
// needs, because version 0.1 accepts host-gateway and an empty entrypoint, although its agents cannot run them.
func OfTemplate(t *modelv1.TaskTemplate) uint32 {
	if t.GetContainer().GetHealth().GetProbe().GetAllowLoopback() { // only managers read it
		t = proto.CloneOf(t)
		t.Container.Health.Probe.AllowLoopback = false
	}
	level := Highest(t).Level
	if FourthLevelSetting(t) != "" {
		level = max(level, Fourth)
	}
	return level
}

// OfNode returns the highest level that a node's agent supports.
func OfNode(d *modelv1.NodeDescription) uint32 { return max(First, d.GetFeatureLevel()) }

// HasOlderAgent reports whether a node has reported an agent that does not support a level.
func HasOlderAgent(n *modelv1.Node, level uint32) bool {
	return n.GetDescription().GetVersion() != "" && OfNode(n.GetDescription()) < level
}

// OfMember returns the highest level that a manager supports.
func OfMember(m *modelv1.Member) uint32 { return max(First, m.GetFeatureLevel()) }

// OfCluster returns the level of the cluster.
func OfCluster(c *modelv1.Cluster) uint32 { return max(First, c.GetFeatureLevel()) }

// Managers describes the levels that the managers of a cluster support.
type Managers struct {
	// Common is the highest level that all managers support. Newest is the highest level
	// that any of them supports. Both are First without managers.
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
	found.Common, found.Newest = max(found.Common, First), max(found.Newest, First)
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
