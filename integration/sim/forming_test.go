package sim

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/manager/consensus"
)

// The times of these tests, in steps of 50 ms.
const (
	contactSteps = 40  // a learner is steady after this time without a gap
	watchedSteps = 600 // a bad link is watched for this time
	formingSeeds = 8
)

// A forming is a group that grows from one member, under load.
type forming struct {
	*World
	t *testing.T
	// bad is the member whose link comes and goes, or 0. The link changes its state at step flipAt.
	bad    uint64
	flipAt int
}

func newForming(t *testing.T, seed uint64) *forming {
	f := &forming{World: New(seed, Options{Members: 1, SnapshotEvery: 50}), t: t}
	for f.leader() == nil || !f.leader().core.Status().LeaderReady {
		f.step()
	}
	return f
}

// flap switches the bad link. It holds for less than the contact time. Its gaps are longer than an election timeout, and shorter than
// the contact time.
func (f *forming) flap() {
	if f.bad == 0 || f.now < f.flipAt {
		return
	}
	if len(f.cut) > 0 {
		clear(f.cut)
		f.flipAt = f.now + 8 + f.rng.IntN(20)
		return
	}
	for _, m := range f.members {
		f.cut[pair(m.id, f.bad)] = true
	}
	f.flipAt = f.now + 16 + f.rng.IntN(12)
}

// request proposes a change in each step, and reports whether it is made within a number of steps.
func (f *forming) request(kind consensus.ChangeKind, raftID uint64, steps int) bool {
	f.t.Helper()
	for range steps {
		st := f.leader().core.Status()
		votes, learns := slices.Contains(st.Voters, raftID), slices.Contains(st.Learners, raftID)
		if kind == consensus.AddLearner && learns || kind == consensus.Promote && votes || kind == consensus.Remove && !votes {
			return true
		}
		f.propose(f.leader(), consensus.Change{Kind: kind, RaftID: raftID})
		f.flap()
		f.load()
		f.step()
		if f.err != nil || f.leader() == nil || len(f.leaders) > 1 {
			f.t.Fatalf("%v of member %d: error %v, leaders by term %v; want no error and no election%s", kind, raftID, f.err, f.leaders, f.describe())
		}
	}
	return false
}

// join adds a member, and reports whether it votes within a number of steps.
func (f *forming) join(bad bool, steps int) bool {
	f.t.Helper()
	f.nextID++
	f.members = append(f.members, newMember(f.World, f.nextID, nil, false))
	if bad {
		f.bad = f.nextID
	}
	if !f.request(consensus.AddLearner, f.nextID, contactSteps) {
		f.t.Fatalf("member %d is no learner%s", f.nextID, f.describe())
	}
	return f.request(consensus.Promote, f.nextID, steps)
}

func TestThreeVotersNeedOneContactTime(t *testing.T) {
	t.Parallel()
	for seed := range uint64(formingSeeds) {
		f := newForming(t, seed)
		began := f.now
		if !f.join(false, watchedSteps) || f.now-began < contactSteps {
			t.Fatalf("seed %d: the second member took %d steps, want it to vote after at least %d", seed, f.now-began, contactSteps)
		}
		const threeSeconds = 60
		if !f.join(false, watchedSteps) || f.now-began > threeSeconds {
			t.Fatalf("seed %d: three voters took %d steps, want at most %d", seed, f.now-began, threeSeconds)
		}
		if f.request(consensus.Remove, 2, contactSteps/2) || !f.request(consensus.Remove, 2, contactSteps) {
			t.Fatalf("seed %d: want the removal of the second member after the contact time of the third%s", seed, f.describe())
		}
	}
}

func TestALearnerWithABadLinkNeverRaisesTheQuorum(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	for seed := range uint64(formingSeeds) {
		f := newForming(t, seed)
		for range 2 * (seed % 2) { // one voter, or three
			f.join(false, watchedSteps)
		}
		if f.join(true, watchedSteps) {
			t.Fatalf("seed %d: the learner votes%s", seed, f.describe())
		}
	}
}

// TestAThirdVoterWithABadLinkCostsNothing checks that the group keeps its leader and its writes, and makes no change after which it depends on that voter.
func TestAThirdVoterWithABadLinkCostsNothing(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	for seed := range uint64(formingSeeds) {
		f := newForming(t, seed)
		if !f.join(false, watchedSteps) || !f.join(true, watchedSteps) {
			t.Fatalf("seed %d: want three voters%s", seed, f.describe())
		}
		acked := f.Acked
		if f.request(consensus.Remove, 2, watchedSteps) || f.join(false, watchedSteps) {
			t.Fatalf("seed %d: the group depends on the member with the bad link%s", seed, f.describe())
		}
		if f.Unknown > 0 || f.Acked-acked < watchedSteps {
			t.Fatalf("seed %d: %d writes acknowledged and %d unknown, want at least %d and none", seed, f.Acked-acked, f.Unknown, watchedSteps)
		}
		if !f.request(consensus.Remove, 3, contactSteps) || !f.request(consensus.Promote, 4, contactSteps) {
			t.Fatalf("seed %d: want the fourth member in the place of the third%s", seed, f.describe())
		}
	}
}
