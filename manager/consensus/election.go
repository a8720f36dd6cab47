package consensus

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// election decides when this member campaigns. It replaces raft's own timer, which cannot
// be seeded and which campaigns even while the disk hangs.
type election struct {
	elapsed, timeout int    // ticks since the leader's last message or this member's last campaign
	fastCampaigns    int    // remaining campaigns with a short timeout
	campaigns        uint64 // campaigns since the core was created
	leaderless       int    // ticks without a leader
}

// contact records when members sent their last messages.
type contact struct {
	leader      uint64            // tick of the leader's last message; 0 means never
	lastMessage map[uint64]uint64 // tick of each member's last message
	since       map[uint64]uint64 // tick since which each member has sent messages without a gap
	cut         map[uint64]uint64 // tick of the last message before the stream to a member failed
	unproven    map[uint64]bool   // voters that this member has promoted, and that have never been steady
	timeout     int               // ticks for which a message counts as contact
	leading     uint64            // tick at which this member became the leader
}

// maxFastCampaigns is the number of campaigns with a short timeout after a member has lost its
// leader. Other followers may detect the loss later and ignore early vote requests, and
// simultaneous candidates may split the votes. Then the normal timeout applies again.
const maxFastCampaigns = 6

// heartbeatTicks is the interval of the leader's raft heartbeats in ticks.
const heartbeatTicks = 2

// Tick advances the core's clock by one tick.
func (c *Core) Tick() {
	c.now++
	c.reads.tick()
	if c.state == raft.StateLeader {
		c.raw.Tick()
		switch {
		case c.cfg.Witness && c.now%witnessTransferTicks == 0:
			c.Transfer(reasonWitness)
		case c.now%uint64(c.cfg.ElectionTicks) == 0 && c.stalled():
			c.Transfer(reasonDiskHangs)
		}
		return
	}
	// TickQuiesced is deprecated, but only it advances raft's clock without raft's own,
	// unseeded election timer.
	c.raw.TickQuiesced()
	c.checkLeaderless()
	c.election.elapsed++
	if c.election.elapsed < c.election.timeout {
		return
	}
	if c.lead != 0 { // the leader has just timed out
		c.election.fastCampaigns = maxFastCampaigns
	}
	c.campaign()
}

// checkLeaderless completes this member's logged proposals with ErrUnknown after it has had no
// leader for the contact time. Only an entry of a later term could show their result. The
// callers can ask a member that has a leader.
func (c *Core) checkLeaderless() {
	if c.lead != 0 {
		c.election.leaderless = 0
		return
	}
	if c.election.leaderless++; c.election.leaderless == c.contact.timeout {
		c.cfg.Pending.failAll(ErrUnknown)
	}
}

// resetElectionTimeout restarts the election timeout. While short campaigns remain, a pre-candidate
// waits least, because a pre-vote disturbs no other member. A candidate waits a random
// time, because the votes may be split. Every change of role or term calls redraw.
func (c *Core) resetElectionTimeout() {
	c.election.elapsed = 0
	switch {
	case c.election.fastCampaigns == 0:
		c.election.timeout = c.cfg.ElectionTicks + c.cfg.Rand.IntN(c.cfg.ElectionTicks)
	case c.state == raft.StatePreCandidate:
		c.election.timeout = 1 + c.cfg.Rand.IntN(2)
	default:
		c.election.timeout = 4 + c.cfg.Rand.IntN(5)
	}
	c.election.timeout += c.witnessDelay()
}

// endFastCampaigns ends the short campaigns, because there is a leader.
func (c *Core) endFastCampaigns() {
	if c.election.fastCampaigns > 0 {
		c.election.fastCampaigns = 0
		c.resetElectionTimeout()
	}
}

// campaign requests votes if this member is a voter and its disk responds.
func (c *Core) campaign() {
	c.election.fastCampaigns = max(0, c.election.fastCampaigns-1)
	c.resetElectionTimeout()
	if c.stalled() || !slices.Contains(c.conf.GetVoters(), c.cfg.RaftID) {
		return
	}
	c.election.campaigns++
	_ = c.raw.Campaign() // raft refuses while a membership change is unapplied; the next timeout retries
	c.collect()
}

// soleVoter reports whether this member is the only voter.
func (c *Core) soleVoter() bool {
	v := c.conf.GetVoters()
	return len(v) == 1 && v[0] == c.cfg.RaftID && len(c.conf.GetVotersOutgoing()) == 0
}

// soleMember reports whether this member leads a group without other members.
func (c *Core) soleMember() bool {
	return c.state == raft.StateLeader && c.soleVoter() && len(c.conf.GetLearners()) == 0
}

// stalled reports whether the oldest pending append has taken an election timeout or
// longer.
func (c *Core) stalled() bool {
	return len(c.appends) > 0 && c.now-c.appends[0].since >= uint64(c.cfg.ElectionTicks)
}

// PeerGone reports that a member's process is dead. If that member was the leader, this
// one forgets it, so that it can vote for others, and campaigns after 0 to 3 ticks.
func (c *Core) PeerGone(raftID uint64) {
	if raftID != c.lead || c.state != raft.StateFollower {
		return
	}
	_ = c.raw.ForgetLeader()
	c.collect()
	c.election.fastCampaigns = maxFastCampaigns
	c.election.elapsed, c.election.timeout = 0, c.cfg.Rand.IntN(4)+c.witnessDelay()
	if c.election.timeout == 0 {
		c.campaign()
	}
}

// The reasons for which a member transfers leadership by itself.
const (
	reasonDiskHangs = "its disk hangs"
	reasonDiskFull  = "its disk is nearly full"
	reasonLogFailed = "its log cannot be written"
	reasonStopping  = "it stops"
	reasonWitness   = "it is the witness and cannot lead"
)

// Transfer starts a leadership transfer to the reachable voter with the longest log that is
// not a witness. It returns false if this member does not lead or there is no such voter. The
// next leader receives why, a short reason; it may be empty.
func (c *Core) Transfer(why string) bool {
	if c.state != raft.StateLeader {
		return false
	}
	c.transferReason = why
	var best, match uint64
	c.raw.WithProgress(func(peer uint64, kind raft.ProgressType, pr tracker.Progress) {
		if peer != c.cfg.RaftID && kind == raft.ProgressTypePeer && c.active(peer) && !c.isWitness(peer) && (best == 0 || pr.Match > match) {
			best, match = peer, pr.Match
		}
	})
	if best != 0 {
		c.raw.TransferLeader(best)
	}
	return best != 0
}

// recordContact records a message from a member in the current term.
func (c *Core) recordContact(m *raftpb.Message) {
	if m.GetTerm() != 0 && m.GetTerm() < c.term {
		return
	}
	from := m.GetFrom()
	if at, ok := c.contact.lastMessage[from]; !ok || c.now-at > uint64(c.cfg.ElectionTicks) {
		c.contact.since[from] = c.now
	}
	c.contact.lastMessage[from] = c.now
	if c.contact.unproven[from] && c.steady(from) {
		delete(c.contact.unproven, from)
	}
}

// steady reports whether a member has been active for the contact time.
func (c *Core) steady(peer uint64) bool {
	return c.active(peer) && c.now-c.contact.since[peer] >= uint64(c.contact.timeout)
}

// unproven reports whether a voter was promoted before it was steady, and has not been steady since. A voter that has been
// silent for the contact time does not count as unproven until its next message. It counts as unreachable, like any other voter.
func (c *Core) unproven(peer uint64) bool {
	at, ok := c.contact.lastMessage[peer]
	return c.contact.unproven[peer] && ok && c.now-at <= uint64(c.contact.timeout)
}

// active reports whether a member sent a message within an election timeout.
func (c *Core) active(peer uint64) bool { return c.activeWithin(peer, 1) }

// activeWithin reports whether a member sent a message within a number of election
// timeouts.
func (c *Core) activeWithin(peer uint64, timeouts int) bool {
	at, ok := c.contact.lastMessage[peer]
	return peer == c.cfg.RaftID || ok && c.now-at <= uint64(timeouts*c.cfg.ElectionTicks)
}

// unjudged reports whether it is too early to take a silent member for unreachable. Followers send messages only to the leader, which
// can be new, and the end of a root rotation cuts all streams for a moment.
func (c *Core) unjudged(peer uint64) bool {
	return !c.active(peer) && c.now-max(c.contact.leading, c.contact.cut[peer]) <= uint64(c.cfg.ElectionTicks)
}

// InContact reports whether this member is in contact with the quorum (see "Quorum
// contact" in ordering-rules.md).
func (c *Core) InContact() bool {
	if c.state == raft.StateLeader {
		n := 0
		for _, v := range c.conf.GetVoters() {
			at, ok := c.contact.lastMessage[v]
			if v == c.cfg.RaftID || ok && c.now-at <= uint64(c.contact.timeout) {
				n++
			}
		}
		return n > len(c.conf.GetVoters())/2
	}
	return c.lead != 0 && c.contact.leader != 0 && c.now-c.contact.leader <= uint64(c.contact.timeout)
}

// ResetContact resets all contact times, because this process was paused for longer than the
// contact time.
func (c *Core) ResetContact() {
	c.contact.leader = 0
	clear(c.contact.lastMessage)
	clear(c.contact.since)
}
