package membership

import (
	"bytes"
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// witnessJoinTime is how long a chosen worker has to join the raft group. Then the leader
	// chooses another one, because the managers may not reach it.
	witnessJoinTime = 2 * time.Minute
	// witnessAbsence is how long the witness must be unreachable before the leader replaces it.
	witnessAbsence = 10 * time.Minute
)

// chosenWitness tracks the node that is to be the witness, while the leader chooses it.
type chosenWitness struct {
	node id.ID
	// ticks counts the ticks since the node was chosen or was last seen as a member that responds.
	ticks int
	// failed has the nodes that did not join in time.
	failed map[id.ID]bool
}

// chooseWitness makes a worker the witness if the settings leave the choice to the leader. It keeps
// the present one unless that is unreachable. The caller holds s.change.
func (s *Server) chooseWitness(ctx context.Context, snap *store.Snapshot, p groupPlan) {
	if snap.Cluster().GetSpec().GetWitness() != modelv1.WitnessMode_WITNESS_MODE_AUTO || !p.needsWitness() {
		return
	}
	var present *modelv1.Node
	for n := range snap.Nodes() {
		if isWitnessNode(n) {
			present = n
		}
	}
	if present != nil && !s.mustReplace(snap, present) {
		return
	}
	next := bestWitness(snap, s.witness.failed)
	if next == nil {
		s.witness.failed = nil // try all of them again
		return
	}
	ops, expects := []*logv1.Operation{putWitness(next, true)}, []*logv1.Expect{expectNode(next)}
	if present != nil {
		ops, expects = append(ops, putWitness(present, false)), append(expects, expectNode(present))
	}
	ctx, stop := context.WithTimeout(ctx, changeTimeout)
	defer stop()
	if err := s.commitOps(ctx, expects, ops...); err != nil {
		s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "choosing a witness failed, will retry", slog.Any("err", err))
		return
	}
	node, _ := id.FromBytes(next.GetId()) // apply rejects other ids
	s.witness.node, s.witness.ticks = node, 0
	s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "chose a worker as the witness", slog.String("node", node.String()))
}

// mustReplace reports whether the node that is to be the witness did not join in time, or has been
// unreachable for too long.
func (s *Server) mustReplace(snap *store.Snapshot, n *modelv1.Node) bool {
	node, err := id.FromBytes(n.GetId())
	if err != nil {
		return false
	}
	if s.witness.node != node {
		s.witness.node, s.witness.ticks = node, 0
	}
	m := snap.MemberByNode(node)
	voters, learners := s.cfg.Group.Members()
	switch {
	case slices.ContainsFunc(voters, func(v Voter) bool { return v.RaftID == m.GetRaftId() && v.Active }),
		slices.ContainsFunc(learners, func(l Learner) bool { return l.RaftID == m.GetRaftId() && l.CaughtUp }):
		s.witness.ticks = 0
		return false
	case m != nil:
		return s.witness.ticks >= int(witnessAbsence/checkInterval)
	case s.witness.ticks < int(witnessJoinTime/checkInterval):
		return false
	}
	if s.witness.failed == nil {
		s.witness.failed = map[id.ID]bool{}
	}
	s.witness.failed[node] = true
	return true
}

// bestWitness returns the worker that is best suited as the witness, or nil: the one that has been up
// for the longest time.
func bestWitness(snap *store.Snapshot, failed map[id.ID]bool) *modelv1.Node {
	var found []*modelv1.Node
	for n := range snap.Nodes() {
		node, err := id.FromBytes(n.GetId())
		if err == nil && !failed[node] && snap.MemberByNode(node) == nil && mayBeWitness(snap, n) {
			found = append(found, n)
		}
	}
	if len(found) == 0 {
		return nil
	}
	return slices.MinFunc(found, func(a, b *modelv1.Node) int {
		return cmp.Or(cmp.Compare(upSince(a), upSince(b)), bytes.Compare(a.GetId(), b.GetId()))
	})
}

// mayBeWitness reports whether a node is a worker without faults that supports a witness.
func mayBeWitness(snap *store.Snapshot, n *modelv1.Node) bool {
	isWorker := n.GetSpec().GetRole() == modelv1.Role_ROLE_WORKER && n.GetRole() == modelv1.Role_ROLE_WORKER && !isWitnessNode(n)
	isHealthy := n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_READY &&
		nodefault.Restricting(n, nodefault.OnlyTasksWithData) == nil && !nodefault.Has(n, nodefault.Cloned)
	stays := n.GetRoleReason() != phrase.ManagerLeft &&
		n.GetSpec().GetAvailability() != modelv1.Availability_AVAILABILITY_DRAIN && n.GetStatus().GetFarewell() == modelv1.Farewell_FAREWELL_UNSPECIFIED
	isCapable := featurelevel.HasSupportedAgent(n) && (n.GetDescription().GetFips() || !snap.Cluster().GetFips())
	return isWorker && isHealthy && stays && isCapable
}

// upSince returns the time at which a node joined or its host was last restarted.
func upSince(n *modelv1.Node) int64 {
	return max(n.GetMeta().GetCreatedAt(), n.GetStatus().GetRebootedAt())
}

func putWitness(n *modelv1.Node, witness bool) *logv1.Operation {
	n = proto.CloneOf(n)
	n.Spec.Witness = witness
	return &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n}}
}

func expectNode(n *modelv1.Node) *logv1.Expect {
	return &logv1.Expect{Kind: logv1.Kind_KIND_NODE, Key: n.GetId(), Version: n.GetMeta().GetVersion()}
}
