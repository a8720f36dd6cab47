package consensus

import (
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/invariant"
	"github.com/skep-project/skep/internal/sealed"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// CoreConfig configures a Core. Applied, Conf, Witness and IsWitness are
// optional. A witness needs no Ring and no Salt.
type CoreConfig struct {
	// RaftID and Cluster identify this member.
	RaftID  uint64
	Cluster id.ID
	// History is the cluster's history id. It is authenticated with every entry.
	History id.ID
	// Ring is the keyring that encrypts entries.
	Ring *sealed.Keyring
	// Storage holds the durable log. The core only reads it; the caller writes it with
	// Append.Store.
	Storage *raft.MemoryStorage
	// Applied is the last index that the Machine has applied. Conf is the membership at
	// that index; nil means the one of Storage's snapshot.
	Applied uint64
	Conf    *raftpb.ConfState
	// ElectionTicks is the minimum election timeout in ticks.
	ElectionTicks int
	// ContactTicks is the number of ticks for which a message counts as contact with its
	// sender.
	ContactTicks int
	// Rand generates election timeouts.
	Rand *rand.Rand
	// Salt is the random source for encryption.
	Salt io.Reader
	// Incarnation is a random number that distinguishes this run's reads from earlier
	// ones.
	Incarnation uint64
	// Pending tracks the proposals that entered the log.
	Pending *PendingProposals
	// Witness is true if this member is a witness: it stores entries and votes, but cannot
	// decrypt them. A witness that becomes the leader transfers leadership at once.
	Witness bool
	// IsWitness reports whether another member is a witness. Nil means that none is.
	IsWitness func(raftID uint64) bool
	// Log is the logger.
	Log *slog.Logger
}

// A leadershipTransfer is a leadership transfer to this member.
type leadershipTransfer struct {
	by, term uint64
	reason   string
}

// A Core is the raft state machine of one member. Its methods do not block; Flush returns
// the work to do. Only one goroutine may use it.
type Core struct {
	cfg CoreConfig
	raw *raft.RawNode
	out Output

	now          uint64 // ticks since the core was created
	term, vote   uint64 // from the last Ready
	commit, last uint64
	lead         uint64
	state        raft.StateType
	conf         *raftpb.ConfState
	applied      uint64
	restored     uint64 // index of the newest snapshot from a leader
	lastChange   uint64 // index of the newest membership change in the log, 0 if unknown
	appliedTerm  uint64
	failed       error
	// transferReason is this member's reason to transfer leadership. transferred is the last transfer to
	// it.
	transferReason string
	transferred    leadershipTransfer

	election  election
	contact   contact
	queue     queue
	reads     reads
	appends   []*Append // returned by Flush and not yet durable, oldest first
	ownChange uint64    // index of the newest membership change that this member proposed
}

// NewCore returns a core that continues from cfg.Storage.
func NewCore(cfg CoreConfig) (*Core, error) {
	storage := &raftStorage{MemoryStorage: cfg.Storage, conf: cfg.Conf}
	hs, conf, err := storage.InitialState()
	if err != nil {
		return nil, fmt.Errorf("start the core: %w", err)
	}
	last, err := cfg.Storage.LastIndex()
	if err != nil {
		return nil, fmt.Errorf("start the core: %w", err)
	}
	storage.c = &Core{
		cfg: cfg, term: hs.GetTerm(), vote: hs.GetVote(), commit: hs.GetCommit(), last: last,
		conf: proto.CloneOf(conf), applied: cfg.Applied,
		contact: contact{lastMessage: map[uint64]uint64{}, since: map[uint64]uint64{}, cut: map[uint64]uint64{}, unproven: map[uint64]bool{}, timeout: cfg.ContactTicks},
		reads:   reads{incarnation: cfg.Incarnation},
	}
	c := storage.c
	_, c.lastChange = lastTwoChanges(0, storage.all())
	c.raw, err = raft.NewRawNode(&raft.Config{
		ID:                        cfg.RaftID,
		ElectionTick:              cfg.ElectionTicks,
		HeartbeatTick:             heartbeatTicks,
		Storage:                   storage,
		Applied:                   cfg.Applied,
		AsyncStorageWrites:        true,
		MaxSizePerMsg:             1 << 20,
		MaxCommittedSizePerReady:  16 << 20,
		MaxUncommittedEntriesSize: 64 << 20,
		MaxInflightMsgs:           256,
		MaxInflightBytes:          8 << 20,
		CheckQuorum:               true,
		PreVote:                   true,
		ReadOnlyOption:            raft.ReadOnlySafe,
		StepDownOnRemoval:         true,
		DisableProposalForwarding: true,
		Logger:                    raftLog{cfg.Log},
	})
	if err != nil {
		return nil, fmt.Errorf("start the core: %w", err)
	}
	c.resetElectionTimeout()
	if c.soleVoter() {
		c.campaign()
	}
	return c, nil
}

// Failed returns the error that stopped this core. Do not step the core after it.
func (c *Core) Failed() error { return c.failed }

// Step accepts a message from another member. It drops local message types and messages
// that would make raft panic.
func (c *Core) Step(m *raftpb.Message) {
	if !fromPeer(m.GetType()) || m.GetFrom() == c.cfg.RaftID || m.GetFrom() == 0 {
		return
	}
	switch m.GetType() {
	case raftpb.MsgHeartbeat, raftpb.MsgApp, raftpb.MsgSnap:
		if !c.fromLeader(m) {
			return
		}
		m = c.withProvenCommit(m)
	case raftpb.MsgReadIndex:
		c.collect() // raft may already be leader
		if c.soleVoter() && c.awaitsFirstCommit() {
			return // the follower retries
		}
	case raftpb.MsgTimeoutNow:
		if c.stalled() {
			return // a member with a hung disk does not campaign
		}
		c.transferred = leadershipTransfer{by: m.GetFrom(), term: m.GetTerm(), reason: string(m.GetContext())}
	default:
	}
	// Errors here concern late messages and messages from unknown members.
	_ = c.raw.Step(m)
	c.recordContact(m)
}

// withTransferReason adds the reason to a message that transfers leadership. Raft itself leaves
// this field empty and ignores it.
func (c *Core) withTransferReason(m *raftpb.Message) *raftpb.Message {
	if m.GetType() != raftpb.MsgTimeoutNow || c.transferReason == "" {
		return m
	}
	m = proto.CloneOf(m)
	m.Context = []byte(c.transferReason)
	return m
}

// withProvenCommit raises the commit index of m to the newest membership change that its entries
// prove committed (see raftStorage.provenCommit).
func (c *Core) withProvenCommit(m *raftpb.Message) *raftpb.Message {
	if at, _ := lastTwoChanges(c.lastChange, m.GetEntries()); at > m.GetCommit() && m.GetTerm() >= c.term {
		m = proto.CloneOf(m)
		m.Commit = new(at)
	}
	return m
}

// fromLeader records contact with the leader and reports whether to pass m to raft.
func (c *Core) fromLeader(m *raftpb.Message) bool {
	c.collect()
	if m.GetTerm() < c.term {
		return true
	}
	if m.GetType() == raftpb.MsgHeartbeat && m.GetCommit() > c.last {
		c.failed = fmt.Errorf("the leader has confirmed entry %d of this member, but the log ends at %d: %w", m.GetCommit(), c.last, ErrRolledBack)
		return false
	}
	c.endFastCampaigns()
	c.election.elapsed = 0
	c.contact.leader = c.now
	return true
}

func fromPeer(t raftpb.MessageType) bool {
	switch t {
	case raftpb.MsgApp, raftpb.MsgAppResp, raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgSnap,
		raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp, raftpb.MsgTimeoutNow,
		raftpb.MsgReadIndex, raftpb.MsgReadIndexResp, raftpb.MsgPreVote, raftpb.MsgPreVoteResp:
		return true
	default:
		return false
	}
}

// Appended reports that a is durable and stored. Appends complete in order.
func (c *Core) Appended(a *Append) {
	invariant.Check(len(c.appends) > 0 && c.appends[0] == a, "appends complete in the order in which Flush returned them")
	c.appends = c.appends[1:]
	for _, m := range a.ownResponses {
		_ = c.raw.Step(m)
	}
}

// Applied reports that a was applied, and makes the membership changes that the Machine
// accepted.
func (c *Core) Applied(a *Apply, changes []Accepted) {
	c.collect()
	for _, ch := range changes {
		if ch.index <= c.restored {
			continue // raft already has the membership of a later snapshot
		}
		c.conf = c.raw.ApplyConfChange(ch.change)
		err := c.conf.Equivalent(ch.conf)
		invariant.Check(err == nil, "raft and the applier have the same membership: %v", err)
		c.out.StatusChanged = true
		if c.soleVoter() && c.state == raft.StateFollower {
			c.election.timeout = 0
		}
	}
	if n := len(a.Entries); n > 0 {
		c.applied = max(c.applied, a.Entries[n-1].GetIndex())
		if t := a.Entries[n-1].GetTerm(); t != c.appliedTerm {
			c.appliedTerm, c.out.StatusChanged = t, true
		}
	}
	_ = c.raw.Step(a.reply)
}

// ReportUnreachable reports that messages to a member were lost. The member counts as
// unreachable until its next message.
func (c *Core) ReportUnreachable(raftID uint64) {
	if at, ok := c.contact.lastMessage[raftID]; ok {
		c.contact.cut[raftID] = at
	}
	delete(c.contact.lastMessage, raftID)
	c.raw.ReportUnreachable(raftID)
}

// ReportSnapshot reports whether a snapshot was sent to a member.
func (c *Core) ReportSnapshot(raftID uint64, ok bool) {
	if ok {
		c.raw.ReportSnapshot(raftID, raft.SnapshotFinish)
		return
	}
	c.raw.ReportSnapshot(raftID, raft.SnapshotFailure)
}

// Flush starts the queued proposals and reads, and returns the resulting work. clock is
// the wall clock in Unix nanoseconds.
func (c *Core) Flush(clock int64) Output {
	c.collect()
	c.propose(clock)
	c.startRead()
	c.collect()
	out := c.out
	c.out = Output{}
	return out
}

// collect moves raft's pending work to out and copies raft's state to the core's fields.
func (c *Core) collect() {
	for c.failed == nil && c.raw.HasReady() {
		rd := c.raw.Ready()
		c.updateState(rd)
		for _, m := range rd.Messages {
			switch m.GetTo() {
			case raft.LocalAppendThread:
				c.queueAppend(m)
			case raft.LocalApplyThread:
				c.out.Apply = append(c.out.Apply, &Apply{Entries: m.GetEntries(), reply: m.GetResponses()[0]})
			default:
				c.out.Send = append(c.out.Send, c.withTransferReason(m))
			}
		}
		for _, rs := range rd.ReadStates {
			c.reads.confirmed(rs)
		}
	}
}

func (c *Core) updateState(rd raft.Ready) {
	if rd.Snapshot != nil && !raft.IsEmptySnap(rd.Snapshot) {
		c.last = rd.Snapshot.GetMetadata().GetIndex()
		c.restored = c.last
		c.conf = proto.CloneOf(rd.Snapshot.GetMetadata().GetConfState())
		c.out.StatusChanged = true
	}
	if n := len(rd.Entries); n > 0 {
		c.last = rd.Entries[n-1].GetIndex()
		_, c.lastChange = lastTwoChanges(c.lastChange, rd.Entries)
	}
	if !raft.IsEmptyHardState(rd.HardState) {
		if rd.HardState.GetTerm() != c.term || rd.HardState.GetVote() != c.vote {
			c.resetElectionTimeout()
		}
		c.out.StatusChanged = c.out.StatusChanged || rd.HardState.GetTerm() != c.term
		c.term, c.vote, c.commit = rd.HardState.GetTerm(), rd.HardState.GetVote(), rd.HardState.GetCommit()
	}
	if rd.SoftState != nil {
		c.updateRole(rd.SoftState)
	}
}

func (c *Core) updateRole(s *raft.SoftState) {
	before := c.state
	if s.Lead != c.lead {
		c.reads.retry()
	}
	c.lead, c.state = s.Lead, s.RaftState
	if c.state != before {
		c.resetElectionTimeout()
	}
	if c.state == raft.StateLeader && before != raft.StateLeader {
		c.endFastCampaigns()
		c.queue.newTerm()
		c.ownChange = 0
		c.contact.leading = c.now
	}
	c.out.StatusChanged = true
}

func (c *Core) queueAppend(m *raftpb.Message) {
	a := &Append{Entries: m.GetEntries(), Snapshot: m.GetSnapshot(), since: c.now}
	if m.Term != nil {
		a.HardState = &raftpb.HardState{Term: m.Term, Vote: m.Vote, Commit: m.Commit}
	}
	for _, r := range m.GetResponses() {
		if r.GetTo() == c.cfg.RaftID {
			a.ownResponses = append(a.ownResponses, r)
		} else {
			a.Replies = append(a.Replies, r)
		}
	}
	c.appends = append(c.appends, a)
	c.out.Append = append(c.out.Append, a)
}
