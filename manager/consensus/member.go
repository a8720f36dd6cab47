package consensus

import (
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// ChangeKind is the kind of a membership change.
type ChangeKind int

// The kinds of membership changes.
const (
	// AddLearner adds a member that receives the log and does not vote.
	AddLearner ChangeKind = iota + 1
	// Promote makes a learner a voter.
	Promote
	// Remove removes a voter or learner from the group.
	Remove
	// Retire makes a voter a learner.
	Retire
)

// String returns the name of the kind.
func (k ChangeKind) String() string {
	switch k {
	case AddLearner:
		return "add learner"
	case Promote:
		return "promote"
	case Remove:
		return "remove"
	case Retire:
		return "retire"
	default:
		return fmt.Sprintf("change %d", int(k))
	}
}

// A Change is a membership change of one member.
type Change struct {
	Kind   ChangeKind
	RaftID uint64
	// Address is the host:port of an added member. The leader's transport uses it after
	// the change is applied. The other members get it from the transaction.
	Address string
}

// maxLearnerLag is the maximum number of entries that a learner may lack when it is promoted.
const maxLearnerLag = 1000

// ProposeChange proposes a membership change, with p's transaction in the same entry. p
// is completed immediately or through Pending, which finds the entry by nonce.
func (c *Core) ProposeChange(ch Change, nonce []byte, p *Proposal, clock int64) {
	c.collect()
	if err := c.checkChange(ch, p); err != nil {
		p.complete(Result{Err: err})
		return
	}
	ctx, err := c.seal(&logv1.Entry{Sequence: c.queue.sequence, Clock: clock, Transactions: [][]byte{p.tx}, Nonce: nonce})
	if err != nil {
		p.complete(Result{Err: fmt.Errorf("%w: %w", err, ErrRefused)})
		return
	}
	f := inFlight{term: c.term, sequence: c.queue.sequence, nonce: nonce, proposals: []*Proposal{p}}
	c.cfg.Pending.add(f)
	before := c.last
	if err := c.raw.ProposeConfChange(&raftpb.ConfChange{Type: ch.raft(), NodeId: &ch.RaftID, Context: ctx}); err != nil {
		c.cfg.Pending.drop(nonce, fmt.Errorf("leadership is being transferred: %w", ErrRefused))
		return
	}
	c.collect()
	// Raft replaces the change by an empty entry if an earlier change may be unapplied.
	if a := c.appends; len(a) == 0 || c.last == before || !hasChange(a[len(a)-1].Entries) {
		c.cfg.Pending.drop(nonce, ErrChangePending)
		return
	}
	c.ownChange = c.last
	if ch.Kind == Promote && !c.steady(ch.RaftID) {
		c.contact.unproven[ch.RaftID] = true
	}
}

func hasChange(entries []*raftpb.Entry) bool {
	n := len(entries)
	return n > 0 && entries[n-1].GetType() == raftpb.EntryConfChange
}

func (ch Change) raft() *raftpb.ConfChangeType {
	switch ch.Kind {
	case AddLearner, Retire:
		return raftpb.ConfChangeAddLearnerNode.Enum()
	case Promote:
		return raftpb.ConfChangeAddNode.Enum()
	default:
		return raftpb.ConfChangeRemoveNode.Enum()
	}
}

// checkChange returns an error if the change may not be proposed now.
func (c *Core) checkChange(ch Change, p *Proposal) error {
	switch {
	case c.state != raft.StateLeader || c.cfg.Witness:
		return ErrNotLeader{Leader: c.lead}
	case len(p.tx) > EntryBytes:
		return fmt.Errorf("%d bytes, at most %d: %w", len(p.tx), EntryBytes, ErrTooLarge)
	case c.ownChange > c.applied, c.appliedTerm != c.term:
		return ErrChangePending
	}
	voter := slices.Contains(c.conf.GetVoters(), ch.RaftID)
	learner := slices.Contains(c.conf.GetLearners(), ch.RaftID)
	switch ch.Kind {
	case AddLearner:
		if ch.RaftID == 0 || voter || learner {
			return fmt.Errorf("%s %016x: already a member: %w", ch.Kind, ch.RaftID, errdefs.ErrAlreadyExists)
		}
	case Promote:
		if !learner {
			return fmt.Errorf("%s %016x: not a learner: %w", ch.Kind, ch.RaftID, errdefs.ErrFailedPrecondition)
		}
		if err := c.checkCaughtUp(ch.RaftID); err != nil {
			return err
		}
	case Remove:
		if !voter && !learner {
			return fmt.Errorf("%s %016x: not a member: %w", ch.Kind, ch.RaftID, errdefs.ErrNotFound)
		}
	case Retire:
		if !voter {
			return fmt.Errorf("%s %016x: not a voter: %w", ch.Kind, ch.RaftID, errdefs.ErrFailedPrecondition)
		}
	default:
		return fmt.Errorf("%s: unknown kind of change: %w", ch.Kind, errdefs.ErrInvalidArgument)
	}
	if err := c.checkQuorum(ch); err != nil || ch.Kind == AddLearner || ch.Kind == Remove && learner {
		return err
	}
	return c.checkUnprovenVoters(ch)
}

// checkCaughtUp returns an error if a learner is not ready to vote. Its log must be near the
// end. If its vote raises the quorum, it must also have been active for the contact time. Beside an even
// number of voters the quorum stays, so the group does not depend on the new voter (see checkUnprovenVoters).
func (c *Core) checkCaughtUp(peer uint64) error {
	var match uint64
	var state tracker.StateType
	c.raw.WithProgress(func(p uint64, _ raft.ProgressType, pr tracker.Progress) {
		if p == peer {
			match, state = pr.Match, pr.State
		}
	})
	if match+maxLearnerLag < c.commit || state != tracker.StateReplicate {
		return fmt.Errorf("promote %016x: it has received entries up to %d of %d: %w", peer, match, c.commit, ErrRefused)
	}
	if raisesQuorum := len(c.conf.GetVoters())%2 == 1; !c.active(peer) || raisesQuorum && !c.steady(peer) {
		return fmt.Errorf("promote %016x: it has not been in contact for 2 s without a gap: %w", peer, ErrRefused)
	}
	return nil
}

// checkUnprovenVoters returns an error while another voter is unproven. Any further change of the voters makes their number even,
// and the group could then depend on that voter. [Runner.ChangeMembership] does not wait until the voter is steady, because the
// reason for the change can be gone by then.
func (c *Core) checkUnprovenVoters(ch Change) error {
	for _, v := range c.conf.GetVoters() {
		if v != ch.RaftID && c.unproven(v) {
			return fmt.Errorf("the new voter %016x has not been in contact for 2 s without a gap: %w", v, ErrRefused)
		}
	}
	return nil
}

// checkQuorum returns an error if the active voters would not be a quorum after ch.
func (c *Core) checkQuorum(ch Change) error {
	voters := slices.Clone(c.conf.GetVoters())
	switch ch.Kind {
	case Promote:
		voters = append(voters, ch.RaftID)
	case Remove, Retire:
		voters = slices.DeleteFunc(voters, func(v uint64) bool { return v == ch.RaftID })
	default:
		return nil
	}
	active := 0
	for _, v := range voters {
		if c.active(v) {
			active++
		}
	}
	if need := len(voters)/2 + 1; active < need {
		return fmt.Errorf("%s %016x: of %d voters after the change, %d can be reached and %d are needed for a quorum: %w", ch.Kind, ch.RaftID, len(voters), active, need, ErrWouldLoseQuorum)
	}
	return nil
}

// applyConfChange returns the membership after the change cc to conf. Every member computes the
// same result.
func applyConfChange(conf *raftpb.ConfState, cc *raftpb.ConfChange) *raftpb.ConfState {
	without := func(ids []uint64) []uint64 {
		return slices.DeleteFunc(slices.Clone(ids), func(x uint64) bool { return x == cc.GetNodeId() })
	}
	next := &raftpb.ConfState{Voters: without(conf.GetVoters()), Learners: without(conf.GetLearners()), AutoLeave: new(false)}
	switch cc.GetType() {
	case raftpb.ConfChangeAddNode:
		next.Voters = append(next.Voters, cc.GetNodeId())
	case raftpb.ConfChangeAddLearnerNode:
		next.Learners = append(next.Learners, cc.GetNodeId())
	default:
	}
	slices.Sort(next.Voters)
	slices.Sort(next.Learners)
	return next
}
