package consensus

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// Status is a member's view of its group.
type Status struct {
	// RaftID is this member's raft id.
	RaftID uint64
	// Term is the current term. Leader is the raft id of its leader, or 0. Code that
	// depends on the leader must use Leadership: Leader, Leading and LeaderReady only show
	// the role of the raft core.
	Term, Leader uint64
	// Leading is true while this member leads. LeaderReady is true while it leads and has
	// applied an entry of its term; a witness is never ready.
	Leading, LeaderReady bool
	// WitnessLeads is true while another member leads that is a witness. It transfers
	// leadership at once.
	WitnessLeads bool
	// Committed and Applied are the indexes of the last committed and the last applied
	// entry.
	Committed, Applied uint64
	// Voters and Learners are raft ids in ascending order.
	Voters, Learners []uint64
	// Member is false before this member is added to the group and after it is removed.
	Member bool
	// InContact is true while this member is in contact with the quorum (see "Quorum
	// contact" in ordering-rules.md).
	InContact bool
	// LeftBehind is true while the disk of this follower hangs, and the group has committed without it.
	LeftBehind bool
	// Progress is the replication progress of each member. Only the leader sets it.
	Progress map[uint64]Progress
	// Reachable reports for each member whether it sent a message within an election
	// timeout, or within three timeouts while there is no leader. A follower normally
	// receives messages only from the leader. Without a leader it receives the answers to
	// its vote requests.
	Reachable map[uint64]bool
	// TransferredBy is the member that transferred leadership to this one, and TransferReason its
	// reason. Only the leader sets them. TransferredBy is 0 if there was no transfer.
	TransferredBy  uint64
	TransferReason string
	// Waiting is the number of transactions that wait to be merged into an entry.
	// Elections is the number of campaigns since the log was opened.
	Waiting   int
	Elections uint64
	// Failed is the error because of which the log cannot be written, or nil. The member
	// has then left the quorum, and the status contains no leader and no data on other
	// members.
	Failed error
}

// presentTimeouts is the number of election timeouts for Progress.Present.
const presentTimeouts = 20

// Progress is the replication progress of one member.
type Progress struct {
	// Match is the index of the last entry that the member is known to have.
	Match uint64
	// Pending is the index of the snapshot that is being sent to the member, or 0.
	Pending uint64
	// State is raft's replication state: StateProbe, StateReplicate or StateSnapshot.
	State string
	// Active is true if the member sent a message within an election timeout.
	Active bool
	// Unjudged is true if the member is not active, but the leader has missed it for less than an election timeout.
	Unjudged bool
	// Unproven is true if the member votes and has not yet been active for 2 s. Changes of other voters wait for that.
	Unproven bool
	// Present is true if the member sent a message within 20 election timeouts, 12 s with
	// the default timing. The log keeps the entries that a present member needs, because
	// packet loss can silence a member for longer than an election timeout.
	Present bool
	// Learner is true if the member does not vote.
	Learner bool
}

// Status returns the core's view of the group. Applied may be behind the Machine.
func (c *Core) Status() Status {
	s := Status{
		RaftID: c.cfg.RaftID, Term: c.term, Leader: c.lead, Leading: c.state == raft.StateLeader,
		Committed: c.commit, Applied: c.applied,
		Voters: sorted(c.conf.GetVoters()), Learners: sorted(c.conf.GetLearners()),
		InContact: c.InContact(), LeftBehind: c.leftBehind(), Reachable: map[uint64]bool{},
		Waiting: len(c.queue.waiting), Elections: c.election.campaigns,
	}
	s.LeaderReady = c.leaderReady()
	s.WitnessLeads = !s.Leading && s.Leader != 0 && c.isWitness(s.Leader)
	s.Member = slices.Contains(s.Voters, s.RaftID) || slices.Contains(s.Learners, s.RaftID)
	for _, p := range slices.Concat(s.Voters, s.Learners) {
		s.Reachable[p] = c.reachable(p)
	}
	if !s.Leading {
		return s
	}
	if c.transferred.term+1 == c.term {
		s.TransferredBy, s.TransferReason = c.transferred.by, c.transferred.reason
	}
	s.Progress = make(map[uint64]Progress, len(s.Reachable))
	c.raw.WithProgress(func(p uint64, kind raft.ProgressType, pr tracker.Progress) {
		s.Progress[p] = Progress{
			Match: pr.Match, Pending: pr.PendingSnapshot, State: pr.State.String(),
			Active: c.active(p), Unjudged: c.unjudged(p), Unproven: c.unproven(p),
			Present: c.activeWithin(p, presentTimeouts), Learner: kind == raft.ProgressTypeLearner,
		}
	})
	return s
}

// A statusDigest holds the parts of the status that can change without Output.StatusChanged and must be
// published immediately. Other parts can wait for publishTicks.
type statusDigest struct {
	contact, leaderReady, leftBehind bool
	reachable                        int // number of reachable members
}

func (c *Core) digest() statusDigest {
	g := statusDigest{contact: c.InContact(), leaderReady: c.leaderReady(), leftBehind: c.leftBehind()}
	for _, members := range [...][]uint64{c.conf.GetVoters(), c.conf.GetLearners()} {
		for _, p := range members {
			if c.reachable(p) {
				g.reachable++
			}
		}
	}
	return g
}

// leftBehindTimeouts is the number of election timeouts for Status.LeftBehind, 1.8 s with the default timing.
const leftBehindTimeouts = 3

func (c *Core) leftBehind() bool {
	hangs := c.stalled() && c.now-c.appends[0].since >= leftBehindTimeouts*uint64(c.cfg.ElectionTicks)
	return hangs && c.state != raft.StateLeader && c.commit > c.applied
}

func (c *Core) leaderReady() bool {
	return c.state == raft.StateLeader && c.appliedTerm == c.term && !c.cfg.Witness
}

// reachable is like active, but allows more time while there is no leader. Members then
// send messages only when one of them campaigns.
func (c *Core) reachable(peer uint64) bool {
	if c.lead != 0 {
		return c.active(peer)
	}
	return c.activeWithin(peer, 3)
}

// Conf returns the core's membership. The caller must not modify it.
func (c *Core) Conf() *raftpb.ConfState { return c.conf }

func sorted(ids []uint64) []uint64 {
	out := slices.Clone(ids)
	slices.Sort(out)
	return out
}
