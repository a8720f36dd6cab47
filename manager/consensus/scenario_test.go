package consensus

import (
	"errors"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// The tests in this file script orders of events that are too rare for a few runs of the simulator.

// TestAChangeFromBeforeASnapshotDoesNotAlterItsMembership lets a follower accept a snapshot while its Machine is still busy
// with a membership change that the snapshot has undone.
func TestAChangeFromBeforeASnapshotDoesNotAlterItsMembership(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1, 2, 3)
	leader, follower := g.elect(1), g.cores[3]
	g.tick(3)
	change := func(kind ChangeKind, nonce string) uint64 {
		t.Helper()
		p := NewProposal([]byte("change"))
		leader.ProposeChange(Change{Kind: kind, RaftID: 4}, []byte(nonce), p, 1)
		return g.await(p)
	}

	g.hungMachines[3] = true
	change(AddLearner, "add")
	if len(g.unapplied[3]) == 0 {
		t.Fatal("the Machine of the follower has not received the change")
	}

	g.disconnected[3] = true
	removed := change(Remove, "remove")
	_, err := g.disks[1].CreateSnapshot(removed, g.apply[1].Conf(), nil)
	if err := errors.Join(err, g.disks[1].Compact(removed)); err != nil {
		t.Fatal(err)
	}
	g.disconnected[3] = false
	g.tick(5)
	if snap, err := g.disks[3].Snapshot(); err != nil || snap.GetMetadata().GetIndex() != removed {
		t.Fatalf("the follower has the snapshot %v (%v), want that of index %d", snap, err, removed)
	}

	g.hungMachines[3] = false
	g.settle()
	if got := follower.Status().Learners; len(got) > 0 {
		t.Errorf("the follower has the learners %v, want none, as in the snapshot", got)
	}
}

// TestARestartedSoleVoterReadsItsAcknowledgedWrites reads before the voter has committed an entry in its new term.
func TestARestartedSoleVoterReadsItsAcknowledgedWrites(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1)
	acknowledged := g.write(1)
	g.restartWithCommit(1, acknowledged-1)
	r := NewRead()
	g.cores[1].ReadIndex(r)
	g.wantRead(r, acknowledged)
}

// TestALearnerReadsTheAcknowledgedWritesOfARestartedSoleVoter delivers the request of a learner after the voter has won its
// election, and before it has committed an entry in its new term.
func TestALearnerReadsTheAcknowledgedWritesOfARestartedSoleVoter(t *testing.T) {
	t.Parallel()
	for name, flushed := range map[string]bool{"the core knows that it leads": true, "only raft knows that it leads": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newTestGroupWithLearners(t, []uint64{1}, []uint64{2})
			acknowledged := g.write(1)
			r := NewRead()
			g.cores[2].ReadIndex(r)
			request := g.cores[2].Flush(1).Send
			if len(request) != 1 || request[0].GetType() != raftpb.MsgReadIndex {
				t.Fatalf("the learner sends %v, want one request for a read", request)
			}

			g.restartWithCommit(1, acknowledged-1)
			for g.cores[1].raw.BasicStatus().RaftState != raft.StateLeader {
				g.flush(1)
				g.completeAppend(1) // raft counts its own vote when the vote is durable
			}
			if flushed {
				g.flush(1)
			}
			g.deliver(2, request)
			g.wantRead(r, acknowledged)
		})
	}
}

// write lets the leader m commit an entry, and returns the index that the writer gets.
func (g *testGroup) write(m uint64) uint64 {
	g.t.Helper()
	g.tick(3)
	p := NewProposal([]byte("x"))
	g.cores[m].Propose(p)
	return g.await(p)
}

// await returns the index of a proposal, which must succeed without a tick.
func (g *testGroup) await(p *Proposal) uint64 {
	g.t.Helper()
	g.settle()
	r, done := resultOf(p)
	if !done || r.Err != nil {
		g.t.Fatalf("the proposal has the result %v (done: %v), want success", r, done)
	}
	return r.Index
}

// restartWithCommit restarts a member after a power cut. The disk has all entries but an older commit index, because a member does
// not sync that index.
func (g *testGroup) restartWithCommit(m, commit uint64) {
	g.t.Helper()
	hs, _, err := g.disks[m].InitialState()
	if err := errors.Join(err, g.disks[m].SetHardState(&raftpb.HardState{Term: hs.Term, Vote: hs.Vote, Commit: &commit})); err != nil {
		g.t.Fatal(err)
	}
	g.start(g.cores[m].cfg)
}

// wantRead checks that a read gets an index that includes an acknowledged write. The read may need a second request.
func (g *testGroup) wantRead(r *Read, acknowledged uint64) {
	g.t.Helper()
	g.settle()
	g.tick(readTicks + 1)
	select {
	case res := <-r.Done():
		if res.Err != nil || res.Index < acknowledged {
			g.t.Errorf("the read has the index %d (%v), want at least %d, which was acknowledged before it", res.Index, res.Err, acknowledged)
		}
	default:
		g.t.Error("the read has no result")
	}
}
