package consensus

import (
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// testGroup is a group of cores. The test controls their disks and network.
type testGroup struct {
	t            *testing.T
	cores        map[uint64]*Core
	disks        map[uint64]*raft.MemoryStorage
	apply        map[uint64]*Applier
	hungDisks    map[uint64]bool // members with a hung disk
	disconnected map[uint64]bool // members without a network
	todo         map[uint64][]*Append
	hungMachines map[uint64]bool // members that do not apply entries
	unapplied    map[uint64][]*Apply
	delay        func(*raftpb.Message) bool // takes messages that are not delivered; may be nil
}

func newTestGroup(t *testing.T, voters ...uint64) *testGroup {
	t.Helper()
	return newTestGroupWithLearners(t, voters, nil)
}

func newTestGroupWithLearners(t *testing.T, voters, learners []uint64) *testGroup {
	t.Helper()
	g := &testGroup{
		t: t, cores: map[uint64]*Core{}, disks: map[uint64]*raft.MemoryStorage{}, apply: map[uint64]*Applier{},
		hungDisks: map[uint64]bool{}, disconnected: map[uint64]bool{}, todo: map[uint64][]*Append{},
		hungMachines: map[uint64]bool{}, unapplied: map[uint64][]*Apply{},
	}
	ring, cluster, history := sealed.NewKeyring(), id.New(), id.New()
	for _, m := range slices.Concat(voters, learners) {
		s := raft.NewMemoryStorage()
		conf := &raftpb.ConfState{Voters: voters, Learners: learners, AutoLeave: new(false)}
		snap := &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(1)), Term: new(uint64(1)), ConfState: conf}}
		if err := errors.Join(s.ApplySnapshot(snap), s.SetHardState(&raftpb.HardState{Term: new(uint64(1)), Vote: new(uint64(0)), Commit: new(uint64(1))})); err != nil {
			t.Fatal(err)
		}
		g.start(CoreConfig{
			RaftID: m, Cluster: cluster, History: history, Ring: ring, Storage: s, Applied: 1, ElectionTicks: 12, ContactTicks: 40,
			Rand: rand.New(rand.NewPCG(m, 1)), Salt: rand.NewChaCha8([32]byte{}), Log: slog.New(slog.DiscardHandler),
		})
	}
	return g
}

// start starts a member from its disk, which must still have the first snapshot.
func (g *testGroup) start(cfg CoreConfig) {
	g.t.Helper()
	_, conf, err := cfg.Storage.InitialState()
	if err != nil {
		g.t.Fatal(err)
	}
	cfg.Pending = &PendingProposals{}
	a := NewApplier(&testMachine{}, cfg.Ring, cfg.Cluster, cfg.History, cfg.Pending)
	a.index, a.term, a.conf = 1, 1, proto.CloneOf(conf)
	c, err := NewCore(cfg)
	if err != nil {
		g.t.Fatal(err)
	}
	g.cores[cfg.RaftID], g.disks[cfg.RaftID], g.apply[cfg.RaftID] = c, cfg.Storage, a
}

// settle delivers messages and completes writes until no work is left.
func (g *testGroup) settle() {
	g.t.Helper()
	for busy := true; busy; {
		busy = false
		for _, m := range g.members() {
			busy = g.flush(m) || busy
			for len(g.unapplied[m]) > 0 && !g.hungMachines[m] {
				g.applyAll(m, g.unapplied[m][0])
				g.unapplied[m], busy = g.unapplied[m][1:], true
			}
			for len(g.todo[m]) > 0 && !g.hungDisks[m] {
				g.completeAppend(m)
				busy = true
			}
		}
	}
}

// flush queues the appends and applies of a member, and delivers its messages. It reports whether there were messages.
func (g *testGroup) flush(m uint64) bool {
	out := g.cores[m].Flush(1)
	g.todo[m], g.unapplied[m] = append(g.todo[m], out.Append...), append(g.unapplied[m], out.Apply...)
	return g.deliver(m, out.Send)
}

// completeAppend makes the oldest append of a member durable.
func (g *testGroup) completeAppend(m uint64) {
	g.t.Helper()
	a := g.todo[m][0]
	g.todo[m] = g.todo[m][1:]
	if err := a.Store(g.disks[m]); err != nil {
		g.t.Fatal(err)
	}
	g.deliver(m, a.Replies)
	g.cores[m].Appended(a)
}

func (g *testGroup) deliver(from uint64, msgs []*raftpb.Message) bool {
	for _, m := range msgs {
		if to := g.cores[m.GetTo()]; to != nil && !g.disconnected[from] && !g.disconnected[m.GetTo()] && (g.delay == nil || !g.delay(m)) {
			to.Step(proto.CloneOf(m))
		}
	}
	return len(msgs) > 0
}

func (g *testGroup) applyAll(m uint64, a *Apply) {
	g.t.Helper()
	var changes []Accepted
	for _, e := range a.Entries {
		accepted, err := g.apply[m].Apply(e)
		if err != nil {
			g.t.Fatal(err)
		}
		if accepted != nil {
			changes = append(changes, *accepted)
		}
	}
	g.cores[m].Applied(a, changes)
}

func (g *testGroup) members() []uint64 {
	var out []uint64
	for m := range g.cores {
		out = append(out, m)
	}
	slices.Sort(out)
	return out
}

func (g *testGroup) tick(n int) {
	g.t.Helper()
	for range n {
		for _, m := range g.members() {
			g.cores[m].Tick()
		}
		g.settle()
	}
}

// elect makes m the leader.
func (g *testGroup) elect(m uint64) *Core {
	g.t.Helper()
	g.cores[m].campaign()
	g.settle()
	if st := g.cores[m].Status(); !st.LeaderReady {
		g.t.Fatalf("member %d does not lead: %+v", m, st)
	}
	return g.cores[m]
}

func TestALeaderWithAHungDiskTransfersLeadership(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1, 2, 3)
	c := g.elect(1)
	g.tick(3)
	g.hungDisks[1] = true
	p := NewProposal([]byte("x"))
	c.Propose(p)
	g.tick(40)
	if c.Status().Leading || c.Status().Leader == 0 || c.Status().Leader == 1 {
		t.Errorf("status after 2 s with a hung disk = %+v, want another leader", c.Status())
	}
	if r, ok := resultOf(p); ok {
		t.Errorf("proposal result = %v while the disk hangs, want none yet", r)
	}
	// A member with a hung disk must not campaign, even if all others are unreachable.
	for m := range g.cores {
		g.disconnected[m] = m != 1
	}
	term := c.Status().Term
	g.tick(100)
	if got := c.Status().Term; got != term {
		t.Errorf("a member with a hung disk went from term %d to %d, want no campaign", term, got)
	}
	clear(g.hungDisks)
	clear(g.disconnected)
	g.tick(60)
	if r, ok := resultOf(p); !ok || r.Err != nil {
		t.Errorf("proposal result after the disk recovered = %v (done %v), want applied", r, ok)
	}
}

// TestProposalsOfADisconnectedLeaderFail checks that proposals on an
// isolated leader end with ErrUnknown. The callers can then ask the other members.
func TestProposalsOfADisconnectedLeaderFail(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1, 2, 3)
	c := g.elect(1)
	g.tick(3)
	g.disconnected[1] = true
	p := NewProposal([]byte("x"))
	c.Propose(p)
	g.tick(12)
	if r, ok := resultOf(p); ok {
		t.Fatalf("proposal result = %v within the election timeout, want none yet", r)
	}
	g.tick(80)
	if r, ok := resultOf(p); !ok || !errors.Is(r.Err, ErrUnknown) {
		t.Errorf("proposal result after 4 s without a network = %v (done %v), want ErrUnknown", r, ok)
	}
	g.disconnected[1] = false
	g.tick(60)
	if st := c.Status(); st.Leader == 0 || st.Applied != g.cores[2].Status().Applied {
		t.Errorf("status after the network is back = %+v, want a leader and every entry applied", st)
	}
}

func TestPeerGoneSpeedsUpTheElection(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1, 2, 3)
	g.elect(1)
	g.tick(3)
	g.disconnected[1] = true
	g.cores[2].PeerGone(1)
	g.cores[3].PeerGone(1)
	g.tick(5)
	if s := g.cores[2].Status(); s.Leader != 2 && s.Leader != 3 {
		t.Errorf("status 5 ticks after PeerGone = %+v, want a new leader", s)
	}
}

func TestFastCampaignsContinueAfterASplitVote(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1, 2, 3)
	g.elect(1)
	g.tick(3)
	g.disconnected[1], g.disconnected[3] = true, true
	c := g.cores[2]
	c.PeerGone(1)
	for ; c.election.fastCampaigns > 1; g.tick(1) {
		if got := c.election.timeout; got > 8 {
			t.Errorf("with %d short timeouts left the next campaign waits %d ticks, want at most 8", c.election.fastCampaigns, got)
		}
	}
	// A message from a leader ends the short campaigns.
	clear(g.disconnected)
	g.disconnected[1] = true
	g.tick(6)
	for m := uint64(2); m <= 3; m++ {
		if e := g.cores[m].election; e.fastCampaigns != 0 || e.timeout < g.cores[m].cfg.ElectionTicks {
			t.Errorf("member %d has a leader; its timeout is %d ticks with %d short timeouts left, want a normal timeout", m, e.timeout, e.fastCampaigns)
		}
	}
}

// TestARefusedVoteIsRequestedAgain checks that a candidate soon retries a refused
// election. Followers do not tick in step, so others may not have missed the leader yet.
func TestARefusedVoteIsRequestedAgain(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1, 2, 3)
	g.elect(1)
	g.tick(3)
	g.disconnected[1] = true
	first, other := g.cores[2], g.cores[3]
	first.election.timeout, other.election.timeout = first.cfg.ElectionTicks, 2*first.cfg.ElectionTicks
	first.Tick() // one tick ahead
	for first.state == raft.StateFollower {
		g.tick(1)
	}
	if s := other.Status(); s.Leader != 1 {
		t.Fatalf("status of the other member = %+v, want leader 1 still", s)
	}
	g.tick(2)
	if s := other.Status(); s.Leader != 2 {
		t.Errorf("status two ticks later = %+v, want leader 2", s)
	}
}

func TestAMemberThatLostAcknowledgedEntriesStops(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1, 2, 3)
	c := g.cores[2]
	c.Step(&raftpb.Message{
		Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(4)), Commit: new(uint64(9)),
	})
	if err := c.Failed(); !errors.Is(err, ErrRolledBack) || !strings.Contains(err.Error(), "must rejoin") {
		t.Errorf("failed = %v, want ErrRolledBack", err)
	}
}

func TestContactEndsTwoSecondsAfterTheLastMessage(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1, 2, 3)
	g.elect(1)
	g.tick(3)
	for m, c := range g.cores {
		if !c.InContact() {
			t.Errorf("member %d is not in contact", m)
		}
	}
	g.disconnected[3] = true
	g.tick(45)
	if g.cores[3].InContact() || !g.cores[1].InContact() || !g.cores[2].InContact() {
		t.Error("want only the member without a network out of contact")
	}
	g.cores[2].ResetContact()
	if g.cores[2].InContact() {
		t.Error("InContact = true after Slept and before any message, want false")
	}
}

func TestAReadWaitsForAQuorumAndFollowsTheLeader(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1, 2, 3)
	g.elect(1)
	g.tick(3)
	g.disconnected[1] = true
	r := NewRead()
	g.cores[1].ReadIndex(r)
	g.tick(8)
	select {
	case res := <-r.Done():
		t.Fatalf("read on a leader without a quorum = %v, want no result", res)
	default:
	}
	g.tick(60) // the others elect a new leader
	g.disconnected[1] = false
	g.tick(30)
	select {
	case res := <-r.Done():
		if res.Err != nil || res.Index == 0 {
			t.Errorf("read = %v", res)
		}
	default:
		t.Errorf("the read was not requested again: %+v", g.cores[1].Status())
	}
}

// TestALateResponseCompletesARead lets every answer of the leader take longer than the time
// after which a follower repeats its request.
func TestALateResponseCompletesARead(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1, 2, 3)
	g.elect(1)
	g.tick(3)
	var late []*raftpb.Message
	g.delay = func(m *raftpb.Message) bool {
		if m.GetType() == raftpb.MsgReadIndexResp {
			late = append(late, m)
		}
		return m.GetType() == raftpb.MsgReadIndexResp
	}
	first, second := NewRead(), NewRead()
	g.cores[2].ReadIndex(first)
	g.tick(readTicks + 1)
	g.cores[2].ReadIndex(second)
	g.tick(2)
	if len(late) != 2 {
		t.Fatalf("the leader answered %d requests, want 2", len(late))
	}
	g.cores[2].Step(late[0])
	g.settle()
	select {
	case res := <-first.Done():
		if res.Err != nil || res.Index == 0 {
			t.Errorf("read = %v", res)
		}
	default:
		t.Error("the late answer did not complete the read")
	}
	select {
	case res := <-second.Done():
		t.Errorf("the second read = %v, want no result from an earlier request", res)
	default:
	}
	g.delay = nil
	g.tick(readTicks + 1)
	select {
	case <-second.Done():
	default:
		t.Error("the second read was not requested again")
	}
}

func TestOneChangeAtATimeAndNoneThatLosesTheQuorum(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1, 2, 3)
	c := g.elect(1)
	g.tick(3)
	change := func(kind ChangeKind, m uint64, nonce string) *Proposal {
		p := NewProposal([]byte("change"))
		c.ProposeChange(Change{Kind: kind, RaftID: m}, []byte(nonce), p, 1)
		return p
	}
	first, second := change(AddLearner, 4, "a"), change(AddLearner, 5, "b")
	if r, ok := resultOf(second); !ok || !errors.Is(r.Err, ErrChangePending) {
		t.Errorf("concurrent change: %v %v, want ErrChangePending", r, ok)
	}
	g.settle()
	if r, ok := resultOf(first); !ok || r.Err != nil {
		t.Errorf("the first change: %v %v", r, ok)
	}
	if st := g.cores[2].Status(); !slices.Equal(st.Learners, []uint64{4}) {
		t.Errorf("learners on the follower = %v, want [4]", st.Learners)
	}
	if r, _ := resultOf(change(Promote, 4, "c")); !errors.Is(r.Err, ErrRefused) {
		t.Errorf("promote a learner that never responded: %v, want ErrRefused", r.Err)
	}
	g.disconnected[3] = true
	c.ReportUnreachable(3)
	if r, _ := resultOf(change(Remove, 2, "d")); !errors.Is(r.Err, ErrWouldLoseQuorum) || !strings.Contains(r.Err.Error(), "of 2 voters after the change, 1 can be reached and 2 are needed for a quorum") {
		t.Errorf("remove an active voter while another is unreachable: %v, want ErrWouldLoseQuorum with numbers", r.Err)
	}
	gone := change(Remove, 3, "e")
	g.settle()
	if r, ok := resultOf(gone); !ok || r.Err != nil {
		t.Errorf("remove the unreachable voter: %v %v, want success", r, ok)
	}
	// If the transaction of a change conflicts, no member applies the change.
	refused := NewProposal([]byte("no"))
	c.ProposeChange(Change{Kind: Remove, RaftID: 4}, []byte("f"), refused, 1)
	g.settle()
	if r, ok := resultOf(refused); !ok || !errors.Is(r.Err, errConflict) {
		t.Errorf("change that conflicts: %v %v, want errConflict", r, ok)
	}
	for _, m := range []uint64{1, 2} {
		if st := g.cores[m].Status(); !slices.Equal(st.Learners, []uint64{4}) || !slices.Equal(st.Voters, []uint64{1, 2}) {
			t.Errorf("member %d has voters %v and learners %v, want [1 2] and [4]", m, st.Voters, st.Learners)
		}
	}
}

func TestALogProvesTheChangesBeforeItsNewest(t *testing.T) {
	t.Parallel()
	log := func(from uint64, kinds string) []*raftpb.Entry {
		var out []*raftpb.Entry
		for i, k := range kinds {
			e := &raftpb.Entry{Index: new(from + uint64(i)), Type: raftpb.EntryNormal.Enum()}
			if k == 'c' {
				e.Type = raftpb.EntryConfChange.Enum()
			}
			out = append(out, e)
		}
		return out
	}
	for _, tt := range []struct {
		name           string
		known          uint64
		entries        []*raftpb.Entry
		before, newest uint64
	}{
		{"no change", 0, log(5, "nnn"), 0, 0},
		{"a single change is not proven", 0, log(5, "ncn"), 0, 6},
		{"the second change proves the first", 0, log(5, "ncncn"), 6, 8},
		{"a new change proves the last one of the log", 4, log(5, "ncn"), 4, 6},
		{"an overwritten change proves nothing", 5, log(5, "ncn"), 0, 6},
		{"a repeated change", 6, log(5, "ncnc"), 6, 8},
	} {
		if b, n := lastTwoChanges(tt.known, tt.entries); b != tt.before || n != tt.newest {
			t.Errorf("%s: beforeNewest = %d, %d; want %d, %d", tt.name, b, n, tt.before, tt.newest)
		}
	}
}
