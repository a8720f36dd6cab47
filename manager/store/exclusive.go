package store

import (
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/exclusive"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ExclusiveServices walks the exclusive services by id.
func (s *Snapshot) ExclusiveServices() iter.Seq[*modelv1.Service] {
	return s.state.services.run(serviceExclusive, &modelv1.Service{}, func(*modelv1.Service) bool { return true })
}

// HasExclusiveServices reports whether there are exclusive services, in constant time.
func (s *Snapshot) HasExclusiveServices() bool {
	return s.state.services.trees[serviceExclusive].Len() > 0
}

// MayRun reports whether the container of a task may run now or later, although its slot must not have another
// one at the same time. It is false for the tasks of services that are not exclusive.
func (s *Snapshot) MayRun(t *Task) bool { return s.state.mayRun(t) }

// AssignedState returns the desired state of a task for its agent: at least SHUTDOWN if its container must never run again.
//
// A task that ended by itself keeps the desired state RUNNING. An agent that has lost its journal does not know that it has
// ended, and would start its container again, although its slot can have another one. After a restore, this also applies
// to the tasks of exclusive services in the backup: the agent can still have a lease from the former managers.
func (s *Snapshot) AssignedState(t *Task) modelv1.TaskState {
	if t.Terminal() || s.HasExclusiveServices() && s.Service(t.Service).GetSpec().GetExclusive() && !s.MayRun(t) {
		return max(t.Desired, taskstate.Shutdown)
	}
	return t.Desired
}

func (s *state) mayRun(t *Task) bool {
	if s.services.trees[serviceExclusive].Len() == 0 { // saves time in swarms without them
		return false
	}
	if t.Terminal() || t.Node.IsZero() || !s.service(t.Service[:]).GetSpec().GetExclusive() {
		return false
	}
	n := s.node(t.Node[:])
	return n != nil && t.CreatedIndex > s.leaseEndedAt(n)
}

// LeaseEnded returns the index of the last log entry at which every former lease of a node had ended. No container of an
// exclusive service runs whose task was created at this index or before.
func (s *Snapshot) LeaseEnded(node id.ID) uint64 { return s.state.leaseEndedAt(s.Node(node)) }

// leaseEndedAt also excludes the tasks of earlier histories. After a restore, a node can have such a task although its slot
// had another one since, and would start its container again.
func (s *state) leaseEndedAt(n *modelv1.Node) uint64 {
	return max(n.GetLeaseEnded(), s.cluster.GetHistoryIndex())
}

// checkExclusive returns a Conflict if t must not be placed on a node or be released, because another container of its
// slot may run. So a mistake of a planner never starts two. A held task has no container that runs.
func (s *state) checkExclusive(t *Task) *Conflict {
	if t.Held() || !s.service(t.Service[:]).GetSpec().GetExclusive() {
		return nil
	}
	if s.cluster.GetFormerLeases() {
		return conflictf(KindCluster, s.cluster.GetId(), "can have containers of exclusive services that it does not know")
	}
	for other := range (&Snapshot{state: s}).TasksBySlot(t.Service, t.Slot) {
		switch {
		case other.ID == t.ID, other.Held():
		case s.mayRun(other):
			return mayRunConflict(other)
		case t.Role != modelv1.TaskRole_TASK_ROLE_UNSPECIFIED && t.CreatedIndex != 0 && other.CreatedIndex > t.CreatedIndex && !other.Node.IsZero():
			return conflictf(KindTask, t.ID.Bytes(), "has a lower fencing token than task %s of its slot", other.ID)
		}
	}
	return nil
}

func mayRunConflict(t *Task) *Conflict {
	return conflictf(KindTask, t.ID.Bytes(), "belongs to an exclusive service, and its container may still run on node %s", t.Node)
}

// runningOn returns a task of an exclusive service whose container may run on the node, or nil.
func (s *state) runningOn(node id.ID) *Task {
	for t := range (&Snapshot{state: s}).TasksByNode(node) {
		if s.mayRun(t) {
			return t
		}
	}
	return nil
}

// awaitLeases delays all new containers of exclusive services until every lease has ended that a node has now. A
// removed node has no record that could delay only its successors.
func (s *state) awaitLeases(removed *modelv1.Node) {
	old := s.cluster
	c := proto.CloneOf(old)
	c.Meta, c.FormerLeases = s.newMeta(old.GetMeta()), true
	c.LongestLease = max(c.GetLongestLease(), removed.GetStatus().GetRestartLease())
	s.replaceCluster(c)
}

func (s *state) replaceCluster(c *modelv1.Cluster) {
	old := s.cluster
	s.undo = append(s.undo, func() { s.cluster = old })
	s.cluster = c
	s.note(Change{Kind: KindCluster, Key: c.GetId()})
}

// setFormerLeases records in c that nodes can have leases from longer settings or from an earlier history. The
// leader clears that with leaseEnded.
func (s *state) setFormerLeases(old, c *modelv1.Cluster) {
	c.LongestLease, c.FormerLeases = 0, false
	if old == nil || !recordsFormerLeases(c) {
		return
	}
	longest := max(int64(exclusive.LeaseOf(old.GetSpec()).Kill), old.GetLongestLease())
	if c.GetHistoryIndex() > old.GetHistoryIndex() { // the record of a restart can be missing
		longest = max(longest, int64(exclusive.RestartLeaseOf(old.GetSpec()).Kill))
	}
	if longest > int64(exclusive.LeaseOf(c.GetSpec()).Kill) {
		c.LongestLease = longest
	}
	c.FormerLeases = old.GetFormerLeases() || c.GetHistoryIndex() > old.GetHistoryIndex()
}

// leaseEnded records the end of leases.
func (s *state) leaseEnded(op *logv1.LeaseEnded) {
	if len(op.GetNode()) == 0 {
		s.formerLeasesEnded(op.GetClusterVersion())
		return
	}
	old, ok := s.nodes.get(&modelv1.Node{Id: op.GetNode()})
	if !ok {
		return
	}
	n := proto.CloneOf(old)
	n.LeaseEnded = s.index
	put(s, &s.nodes, n, Change{Kind: KindNode, Key: n.GetId()})
}

func (s *state) formerLeasesEnded(clusterVersion uint64) {
	old := s.cluster
	if old.GetMeta().GetVersion() != clusterVersion || old.GetLongestLease() == 0 && !old.GetFormerLeases() {
		return
	}
	c := proto.CloneOf(old)
	c.Meta, c.LongestLease, c.FormerLeases = s.newMeta(old.GetMeta()), 0, false
	s.replaceCluster(c)
}
