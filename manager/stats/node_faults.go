package stats

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A NodeFault is a fault of the node with a name.
type NodeFault struct {
	Node     string
	Code     nodefault.Code
	Severity nodefault.Severity
}

// NodeFaults returns the faults of all nodes. now is this host's clock, and reachability tells whether a member of the raft
// group answers. If nodes have the same name and the same fault, the list has it once, because Prometheus refuses duplicates.
func NodeFaults(snap *store.Snapshot, now time.Time, reachability func(raftID uint64) controlv1.ManagerStatus_Reachability) (all []NodeFault) {
	swarm, listed := nodefault.Swarm{Clock: now, FeatureLevel: snap.FeatureLevel()}, map[NodeFault]bool{}
	for n := range snap.Nodes() {
		in := nodefault.Input{Node: n, Swarm: swarm}
		if m := snap.MemberByNode(id.ID(n.GetId())); m != nil {
			in.Manager = &controlv1.ManagerStatus{
				Reachability: reachability(m.GetRaftId()), Voter: m.GetVoter(), Witness: store.IsWitness(m), StateDiffersSince: m.GetStateDiffersSince(),
			}
		}
		for _, f := range nodefault.Of(in) {
			if fault := (NodeFault{Node: nodeName(n), Code: f.Code, Severity: f.Severity}); !listed[fault] {
				all, listed[fault] = append(all, fault), true
			}
		}
	}
	return all
}

// nodeName returns the value of the label node.
func nodeName(n *modelv1.Node) string {
	return cmp.Or(n.GetSpec().GetName(), n.GetDescription().GetHostname(), id.ID(n.GetId()).String())
}

// A LevelObstacle is a reason why the feature level does not rise automatically.
type LevelObstacle struct{ Node, Reason string }

// LevelObstacles returns the obstacles of all nodes, each once.
func LevelObstacles(snap *store.Snapshot) (all []LevelObstacle) {
	for n := range snap.Nodes() {
		for _, reason := range nodefault.LevelObstacles(snap.Cluster(), n.GetDescription()) {
			if o := (LevelObstacle{nodeName(n), reason}); !slices.Contains(all, o) {
				all = append(all, o)
			}
		}
	}
	return all
}
