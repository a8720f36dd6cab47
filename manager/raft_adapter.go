package manager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/membership"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// maxStaleness is how long a manager without contact to a quorum answers stale reads.
const maxStaleness = 5 * time.Minute

// learnerLag is the number of entries that a learner may lack before the leader tries to
// make it a voter. Consensus then checks it more strictly.
const learnerLag = 1000

// raftAdapter adapts the manager for components that need the leader, the connection to it, or
// the raft group.
type raftAdapter struct{ *Manager }

// IsLeader reports whether this manager is the leader and has applied an entry of its own
// term. Only then its state contains every acknowledged change.
func (a raftAdapter) IsLeader() bool {
	lead, _ := a.raft.Leadership()
	return lead.Self
}

// Leader returns the current leader for dispatch. changed is closed when the leader
// changes.
func (a raftAdapter) Leader() (self bool, leader id.ID, changed <-chan struct{}) {
	lead, changed := a.raft.Leadership()
	switch {
	case lead.Self:
		return true, a.cfg.Node, changed
	case lead.Leader == 0:
		return false, id.ID{}, changed
	}
	node, err := a.nodeOf(lead.Leader)
	if err != nil {
		return false, id.ID{}, changed
	}
	return false, node, changed
}

// Conn returns the persistent connection to the leader, for forwarded calls.
func (a raftAdapter) Conn(ctx context.Context) (*grpc.ClientConn, error) {
	for {
		lead, _ := a.raft.Leadership()
		switch {
		case lead.Self:
			// This manager became the leader a moment ago: the caller must check again.
			return nil, rpc.Errorf(errdefs.ErrUnavailable, "this manager has just become the leader")
		case lead.Leader != 0:
			node, err := a.nodeOf(lead.Leader)
			if err != nil {
				return nil, rpc.Errorf(errdefs.ErrUnavailable, "this manager does not have the leader's record yet: %v", err)
			}
			return a.peerConns.connTo(node, a.addressOf(lead.Leader))
		}
		if err := a.waitForLeader(ctx); err != nil {
			return nil, err
		}
	}
}

// WithLeader returns ctx for a call to the current leader. It ends when the leader
// changes.
func (a raftAdapter) WithLeader(ctx context.Context) (context.Context, context.CancelFunc) {
	return a.leaderContext.withLeader(ctx)
}

// Dial is Conn for dispatch.
func (a raftAdapter) Dial(ctx context.Context) (*grpc.ClientConn, error) { return a.Conn(ctx) }

func (a raftAdapter) addressOf(raftID uint64) string {
	snap := a.store.Snapshot()
	if rec := snap.Member(raftID); rec != nil {
		return rec.GetAddress()
	}
	p, _ := a.unrecordedPeer(snap, raftID)
	return p.Address
}

// errStopping is the error of a stopping manager, which has left the raft group. The cluster
// may still have a leader.
func errStopping() error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "this manager is stopping"), "try again in a moment, or on another manager")
}

// errLogFailed returns the error of a manager that cannot write its log. It does not
// know the leader, but other managers may.
func errLogFailed(failed error) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "%v", failed), "run the command on another manager", &rpcv1.NoQuorum{})
}

// diskRefusal returns an error if the manager's own disk keeps it from answering.
func diskRefusal(s consensus.Status) error {
	if s.Failed != nil {
		return errLogFailed(s.Failed)
	}
	if s.LeftBehind {
		return rpc.RefuseLeftBehind()
	}
	return nil
}

func (a raftAdapter) isRemoved() bool { return a.cfg.IsRemoved != nil && a.cfg.IsRemoved() }

// noLeader returns the error of a call without a leader. It names the managers that do
// not respond.
func (a raftAdapter) noLeader() error {
	select {
	case <-a.consensusDone:
		return errStopping()
	default:
	}
	s := a.raft.Status()
	if err := diskRefusal(s); err != nil {
		return err
	}
	if a.isRemoved() {
		return rpc.RefuseRemoved()
	}
	var unreachable []string
	reachable := 0
	for _, v := range s.Voters {
		if v == s.RaftID || a.responds(v) {
			reachable++
			continue
		}
		name, since := a.unreachablePeer(v)
		if d := time.Since(since).Round(time.Second); d > 0 {
			name = phrase.WithSilence(name, d)
		}
		unreachable = append(unreachable, name)
	}
	err := rpc.RefuseNoLeader(unreachable, len(s.Voters)/2+1, reachable)
	if why := cmp.Or(a.obstacle(), a.floorNotice()); why != "" {
		return rpc.Refuse(err, why, rpc.RefusalOf(err).GetNoQuorum())
	}
	return err
}

// responds reports whether a member responds, as far as this manager can tell. Its stream
// must be open, but the stream to a dead host stays open until the keepalive fails. So the member
// must also respond to the leader, or have sent a recent message. While the log has failed, this
// manager reads no messages, so only the stream counts.
func (a raftAdapter) responds(raftID uint64) bool {
	s := a.raft.Status()
	switch {
	case !a.transport.Connected(raftID):
		return false
	case s.Failed != nil || s.Reachable[raftID]:
		return true
	}
	return s.Leader != 0 && s.InContact && !slices.Contains(silentMembers(s), raftID) && !a.transport.SilentAt(s.Leader, raftID)
}

// memberName returns the name of a member for messages.
func (a raftAdapter) memberName(raftID uint64) string {
	snap := a.store.Snapshot()
	rec := snap.Member(raftID)
	node, err := id.FromBytes(rec.GetNode())
	if err != nil || rec == nil {
		return fmt.Sprintf("%016x", raftID)
	}
	witness := ""
	if a.isWitness(raftID) {
		witness = ", the witness"
	}
	return fmt.Sprintf("%s (%s%s)", hostname(snap.Node(node), node), rec.GetAddress(), witness)
}

// Barrier returns when this replica has applied everything that was committed before the
// call, and a manager leads. A witness that leads also confirms reads, but the answer would then show no leader.
func (a raftAdapter) Barrier(ctx context.Context) error {
	_, err := a.raft.ReadIndex(ctx)
	switch {
	case err == nil:
		return a.waitForLeader(ctx)
	case errors.Is(err, consensus.ErrNoQuorum), errors.Is(err, consensus.ErrLogFailed), errors.Is(err, context.DeadlineExceeded):
		return a.noLeader()
	}
	return err
}

func (a raftAdapter) waitForLeader(ctx context.Context) error {
	for {
		lead, changed := a.raft.Leadership()
		if lead.Leader != 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return a.noLeader()
		case <-a.consensusDone:
			return errStopping()
		case <-changed:
		}
	}
}

// Term returns the term of the leader, 0 without one.
func (a raftAdapter) Term() uint64 {
	lead, _ := a.raft.Leadership()
	return lead.Term
}

// InContact reports whether this manager is in contact with the quorum.
func (a raftAdapter) InContact() bool { return a.raft.Status().InContact }

func (a raftAdapter) LeftBehind() bool { return a.raft.Status().LeftBehind }

// StaleOK returns nil while this manager may answer stale reads.
func (a raftAdapter) StaleOK(context.Context) error {
	f := a.Freshness()
	if f.Removed {
		return rpc.RefuseRemoved()
	}
	if f.Silence > maxStaleness {
		return rpc.RefuseOutOfContact(f.Silence, maxStaleness)
	}
	return nil
}

// Freshness returns how current this replica is.
func (a raftAdapter) Freshness() rpc.Freshness {
	s := a.raft.Status()
	return rpc.Freshness{Applied: s.Applied, InContact: s.InContact, Silence: a.contactLoss.duration(s.InContact), Removed: !s.InContact && a.isRemoved()}
}

// Self returns the raft id of this member.
func (a raftAdapter) Self() uint64 { return a.raft.Status().RaftID }

// Members returns the raft group as the leader sees it.
func (a raftAdapter) Members() ([]membership.Voter, []membership.Learner) {
	s := a.raft.Status()
	var voters []membership.Voter
	for _, v := range s.Voters {
		p := s.Progress[v]
		voters = append(voters, membership.Voter{
			RaftID: v, Active: v == s.RaftID || p.Active, Unjudged: v != s.RaftID && p.Unjudged, Unproven: p.Unproven, Witness: a.isWitness(v),
		})
	}
	var learners []membership.Learner
	for _, l := range s.Learners {
		pr := s.Progress[l]
		learners = append(learners, membership.Learner{RaftID: l, CaughtUp: pr.Active && pr.Match+learnerLag >= s.Committed})
	}
	return voters, learners
}

// AddLearner adds a learner. Like Promote, Retire and Remove, it changes the group and the
// records in one entry.
func (a raftAdapter) AddLearner(ctx context.Context, raftID uint64, address string, tx []byte) error {
	return a.changeMembership(ctx, consensus.Change{Kind: consensus.AddLearner, RaftID: raftID, Address: address}, tx)
}

// Promote makes a learner a voter.
func (a raftAdapter) Promote(ctx context.Context, raftID uint64, tx []byte) error {
	return a.changeMembership(ctx, consensus.Change{Kind: consensus.Promote, RaftID: raftID}, tx)
}

// Retire makes a voter a learner.
func (a raftAdapter) Retire(ctx context.Context, raftID uint64, tx []byte) error {
	return a.changeMembership(ctx, consensus.Change{Kind: consensus.Retire, RaftID: raftID}, tx)
}

// Remove removes a member.
func (a raftAdapter) Remove(ctx context.Context, raftID uint64, tx []byte) error {
	return a.changeMembership(ctx, consensus.Change{Kind: consensus.Remove, RaftID: raftID}, tx)
}

// TransferLeadership transfers leadership with a reason, and returns when another member
// leads.
func (a raftAdapter) TransferLeadership(ctx context.Context, why string) error {
	return a.raft.TransferLeadership(ctx, why)
}
