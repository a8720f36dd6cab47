package state

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/natural"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/shell"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// agentPatience is how long an agent may have no session before its node is silent.
	agentPatience = servicestatus.Patience
	// managerPatience is how long a manager may be unreachable before it is silent. A new leader has had no answer
	// from any manager yet.
	managerPatience = time.Second
)

// Presence states whether a node answers.
type Presence int

// The values of Presence.
const (
	Present Presence = iota
	// Joining means that the node waits for an operator, or that its agent has never connected.
	Joining
	// Silent means that the node does not answer, and that its tasks have not been given up.
	Silent
	// Down means that its lease has ended.
	Down
)

// A Node is a node with its tasks.
type Node struct {
	*controlv1.NodeView
	Name string
	// Ref names the node in commands and URLs: its name, or its id if that is not plain or not unique.
	Ref      string
	Presence Presence
	// Unreachable is true for a manager or witness that does not answer the managers.
	Unreachable bool
	// Faults has all that is wrong with the node, the likeliest cause first. It is empty for the user of teams.
	Faults []nodefault.Fault
	// Slots are those whose current task is on the node.
	Slots []*Slot
	// Usage is what its tasks use. Host is nil if the node has not reported what all its programs use.
	Usage Usage
	Host  *HostUsage
}

// Status returns what the leader has recorded about the node.
func (n *Node) Status() *modelv1.NodeStatus { return n.GetNode().GetStatus() }

// Availability returns whether the node gets tasks.
func (n *Node) Availability() modelv1.Availability {
	return cmp.Or(n.GetNode().GetSpec().GetAvailability(), modelv1.Availability_AVAILABILITY_ACTIVE)
}

// Drained reports whether an operator has taken all tasks off the node.
func (n *Node) Drained() bool { return n.Availability() == modelv1.Availability_AVAILABILITY_DRAIN }

// Absent reports whether the node is silent or down.
func (n *Node) Absent() bool { return n.Presence >= Silent }

// Missed reports whether the node is absent against the will of its operators: it is a manager, or it was neither
// drained nor told to leave.
func (n *Node) Missed() bool {
	expected := n.Drained() || n.Status().GetFarewell() == modelv1.Farewell_FAREWELL_LEAVING
	return n.Absent() && (n.GetManager() != nil || !expected)
}

// FaultsWhilePresent returns the faults of a node that answers, the most severe first. It leaves out those about contact,
// because Presence shows them after a short patience. Of an absent node it returns only a version that is too old, which is the cause.
func (n *Node) FaultsWhilePresent() []nodefault.Fault {
	faults := Where(n.Faults, func(f nodefault.Fault) bool { return f.Code == nodefault.VersionTooOld || !f.Contact && !n.Absent() })
	slices.SortStableFunc(faults, func(a, b nodefault.Fault) int { return cmp.Compare(b.Severity, a.Severity) })
	return faults
}

// Capacity returns the CPUs and the memory of the host.
func (n *Node) Capacity() Usage {
	r := n.GetNode().GetDescription().GetResources()
	return Usage{CPUs: float64(r.GetNanoCpus()) / 1e9, Memory: uint64(max(0, r.GetMemoryBytes()))}
}

func (s *Swarm) addNodes(f *facts) {
	uses := map[string]int{} // of each name
	for _, v := range f.services {
		uses[v.GetService().GetSpec().GetName()]++
	}
	for _, v := range f.nodes {
		node := v.GetNode()
		n := &Node{NodeView: v, Name: cmp.Or(node.GetSpec().GetName(), node.GetDescription().GetHostname(), formatter.ShortID(node.GetId()))}
		n.Unreachable, n.Host = unreachable(v.GetManager(), f), f.hostUsage[string(node.GetId())]
		n.Presence = presence(n, s.AsOf)
		s.Nodes, s.nodes[string(node.GetId())] = append(s.Nodes, n), n
		uses[n.Name]++
	}
	for _, n := range s.Nodes {
		n.Ref = formatter.ID(n.GetNode().GetId())
		if uses[n.Name] == 1 {
			n.Ref = shell.NodeRef(n.Name, n.Ref)
		}
	}
	if !s.InTeams {
		s.addFaults(f)
	}
	slices.SortStableFunc(s.Nodes, func(a, b *Node) int { return natural.Compare(a.Name, b.Name) })
}

func (s *Swarm) addFaults(f *facts) {
	swarm := nodefault.Swarm{
		Clock: time.Unix(0, f.clock), LogTimeAhead: time.Duration(f.logTimeAhead), FeatureLevel: f.cluster.GetFeatureLevel(), Lease: s.Lease,
		NodeName: func(x id.ID) string {
			if n := s.NodeByID(x.Bytes()); n != nil {
				return n.Name
			}
			return ""
		},
	}
	for _, n := range s.Nodes {
		n.Faults = nodefault.Of(nodefault.Input{Node: n.GetNode(), Manager: n.GetManager(), Ref: n.Ref, Swarm: swarm})
	}
}

func unreachable(m *controlv1.ManagerStatus, f *facts) bool {
	if m.GetReachability() != controlv1.ManagerStatus_REACHABILITY_UNREACHABLE {
		return false
	}
	since := m.GetUnreachableSince()
	return f.contact != Live || m.GetVoter() && since != 0 && time.Duration(f.clock-since) >= managerPatience
}

func presence(n *Node, now int64) Presence {
	status := n.Status()
	switch {
	case n.GetNode().GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING:
		return Joining
	case status.GetState() == modelv1.NodeState_NODE_STATE_DOWN:
		return Down
	case n.Unreachable:
		return Silent
	case status.GetState() == modelv1.NodeState_NODE_STATE_READY:
		return Present
	case status.GetLostSince() == 0:
		return Joining
	case time.Duration(now-status.GetLostSince()) < agentPatience:
		return Present
	}
	return Silent
}
