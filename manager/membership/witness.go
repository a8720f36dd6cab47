package membership

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

// witnessNode returns the caller's record if it may join as the witness now. It checks that the
// managers can reach the node, because workers often accept no connections.
func (s *Server) witnessNode(ctx context.Context, req *raftv1.ReadyRequest) (*modelv1.Node, error) {
	caller, ok := rpc.FromContext(ctx)
	if !ok || caller.Node.IsZero() {
		return nil, rpc.Errorf(errdefs.ErrPermissionDenied, "join as the witness: caller is not a node")
	}
	snap := s.cfg.Store.Snapshot()
	n := snap.Node(caller.Node)
	switch {
	case n == nil:
		return nil, rpc.Errorf(errdefs.ErrNotFound, "join as the witness: node %s", caller.Node)
	case !isWitnessNode(n):
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "join as the witness: node %s is not to be the witness", caller.Node),
			fmt.Sprintf(`run "ctl node promote --witness %s" on a manager`, caller.Node.Short()))
	case snap.Cluster().GetFips() && !req.GetHello().GetFips():
		return nil, rpc.RefuseFIPS("join as the witness")
	}
	if err := s.checkKeysReplaced(snap, caller.Node); err != nil {
		return nil, err
	}
	if err := refusePublishedPort(ctx, snap, caller.Node, req.GetAddress()); err != nil {
		return nil, err
	}
	ctx, stop := context.WithTimeout(ctx, pingTimeout)
	defer stop()
	if err := s.cfg.Ping(ctx, caller.Node, req.GetAddress()); err != nil {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "join as the witness: the managers cannot reach node %s at %s: %v", caller.Node, req.GetAddress(), err),
			"open this TCP port of the node for the managers, or name another address with --advertise-addr")
	}
	return n, nil
}

// isWitnessNode reports whether a node is to be the witness.
func isWitnessNode(n *modelv1.Node) bool {
	return n.GetSpec().GetWitness() && n.GetSpec().GetRole() == modelv1.Role_ROLE_WORKER
}

// checkKeysReplaced returns an error while the managers may send entries that a former manager can
// decrypt. A node that was demoted has the data keys of that time.
func (s *Server) checkKeysReplaced(snap *store.Snapshot, node id.ID) error {
	c := snap.Cluster()
	d, active := c.GetDataKey(), store.ActiveKey(c)
	replaced := d.GetOffered() == 0 && active > d.GetStale() && (active == 1 || d.GetSettled())
	responds := map[uint64]bool{}
	voters, _ := s.cfg.Group.Members()
	for _, v := range voters {
		responds[v.RaftID] = v.Active
	}
	for _, h := range c.GetKeyHolders() {
		holder, err := id.FromBytes(h.GetNode())
		if err != nil {
			return err
		}
		if holder == node || active > 1 && h.GetClean() < active && responds[snap.MemberByNode(holder).GetRaftId()] {
			replaced = false
		}
	}
	if !replaced {
		return rpc.Errorf(errdefs.ErrUnavailable, "join as the witness: the managers are still replacing the data key, which node %s may have", node)
	}
	return nil
}

// A groupPlan decides on the changes of the raft group that the records demand.
type groupPlan struct {
	snap *store.Snapshot
	// caughtUp has the learners that can become voters.
	caughtUp map[uint64]bool
	// managers is the number of managers that vote and stay. leaving is true if another member is
	// a manager that must go.
	managers int
	leaving  bool
}

func newGroupPlan(snap *store.Snapshot, learners []Learner) groupPlan {
	p := groupPlan{snap: snap, caughtUp: make(map[uint64]bool, len(learners))}
	for _, l := range learners {
		p.caughtUp[l.RaftID] = l.CaughtUp
	}
	for m := range snap.Members() {
		switch {
		case store.IsWitness(m):
		case p.node(m).GetSpec().GetRole() != modelv1.Role_ROLE_MANAGER:
			p.leaving = true
		case m.GetVoter():
			p.managers++
		}
	}
	return p
}

func (p groupPlan) node(m *modelv1.Member) *modelv1.Node {
	node, err := id.FromBytes(m.GetNode())
	if err != nil {
		return nil // apply rejects such members
	}
	return p.snap.Node(node)
}

// needsWitness reports whether a witness must vote. Beside an odd number of managers, its vote would
// not let the group lose one more member.
func (p groupPlan) needsWitness() bool { return p.managers >= 2 && p.managers%2 == 0 }

// next returns the change that a member needs, or nil.
func (p groupPlan) next(m *modelv1.Member) change {
	switch {
	case store.IsWitness(m):
		return p.nextOfWitness(m)
	case p.node(m).GetSpec().GetRole() != modelv1.Role_ROLE_MANAGER:
		if p.witnessWaits() {
			return nil // the witness votes first, so that the group always survives the loss of a member
		}
		return (*Server).remove
	case !m.GetVoter() && p.caughtUp[m.GetRaftId()]:
		return (*Server).promote
	}
	return nil
}

func (p groupPlan) nextOfWitness(m *modelv1.Member) change {
	n := p.node(m)
	switch {
	case isWitnessNode(n):
	case m.GetVoter() && n.GetSpec().GetRole() == modelv1.Role_ROLE_WORKER && p.successorLearns(m):
		return nil
	default:
		return (*Server).remove
	}
	switch {
	case m.GetVoter() && !p.needsWitness() && !p.leaving:
		return (*Server).retire
	case p.canVote(m):
		return (*Server).promote
	}
	return nil
}

// canVote reports whether a witness must become a voter and can. There is never a second one that
// votes: two managers and two witnesses survive no more failures than with one witness.
func (p groupPlan) canVote(m *modelv1.Member) bool {
	if !p.needsWitness() || m.GetVoter() || !p.caughtUp[m.GetRaftId()] || !isWitnessNode(p.node(m)) {
		return false
	}
	for o := range p.snap.Members() {
		if store.IsWitness(o) && o.GetVoter() {
			return false
		}
	}
	return true
}

// witnessWaits reports whether a witness can become a voter now.
func (p groupPlan) witnessWaits() bool {
	for m := range p.snap.Members() {
		if store.IsWitness(m) && p.canVote(m) {
			return true
		}
	}
	return false
}

// successorLearns reports whether another node is to be the witness and has not caught up yet.
func (p groupPlan) successorLearns(old *modelv1.Member) bool {
	for n := range p.snap.Nodes() {
		node, err := id.FromBytes(n.GetId())
		if err == nil && isWitnessNode(n) && !slices.Equal(n.GetId(), old.GetNode()) {
			return !p.caughtUp[p.snap.MemberByNode(node).GetRaftId()]
		}
	}
	return false
}

// retire makes the witness a learner.
func (s *Server) retire(ctx context.Context, m *modelv1.Member) error {
	if err := s.checkQuorum(m.GetRaftId(), true); err != nil {
		return err
	}
	learner := proto.CloneOf(m)
	learner.Voter = false
	tx, err := encode(s.initiator(ctx), putMember(learner))
	if err != nil {
		return err
	}
	if err := s.cfg.Group.Retire(ctx, m.GetRaftId(), tx); err != nil {
		return fmt.Errorf("make the witness at %s a learner: %w", m.GetAddress(), err)
	}
	s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "the witness no longer votes, because the number of managers is odd", slog.String("addr", m.GetAddress()))
	return nil
}
