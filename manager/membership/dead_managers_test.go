package membership

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// tolerated returns how many of the reachable voters can fail before the quorum is lost.
func tolerated(voters []Voter) int {
	heard := 0
	for _, v := range voters {
		if v.Active {
			heard++
		}
	}
	return heard - (len(voters)/2 + 1)
}

func without(voters []Voter, raftID uint64) []Voter {
	return slices.DeleteFunc(slices.Clone(voters), func(v Voter) bool { return v.RaftID == raftID })
}

// TestAnUnreachableManagerIsRemovedOnlyIfTheQuorumIsSafe runs random histories of a group. It checks
// that every removal is safe and that every refusal has a reason.
func TestAnUnreachableManagerIsRemovedOnlyIfTheQuorumIsSafe(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		after := rapid.IntRange(1, 6).Draw(t, "after")
		var voters []Voter
		for n := range rapid.IntRange(1, 9).Draw(t, "voters") {
			voters = append(voters, Voter{RaftID: uint64(n) + 1, Active: true})
		}
		u, silent := unreachableTicks{}, map[uint64]int{}
		for range rapid.IntRange(1, 40).Draw(t, "ticks") {
			for i := 1; i < len(voters); i++ { // the first is the leader
				voters[i].Active = rapid.IntRange(0, 3).Draw(t, "heard") == 0
			}
			for _, m := range voters {
				silent[m.RaftID]++
				if m.Active {
					silent[m.RaftID] = 0
				}
			}
			u.tick(voters)
			raftID, found := u.removable(voters, after)
			if !found {
				checkNotRemoved(t, voters, silent, after)
				continue
			}
			left := without(voters, raftID)
			switch {
			case silent[raftID] < after:
				t.Fatalf("member %d was removed after %d silent ticks, want at least %d", raftID, silent[raftID], after)
			case len(left) != len(voters)-1 || len(left) < minVoters:
				t.Fatalf("%d of %d voters remain", len(left), len(voters))
			case tolerated(left) < 0 || tolerated(left) < tolerated(voters):
				t.Fatalf("the group of %v tolerates %d more losses, that of %v %d", voters, tolerated(voters), left, tolerated(left))
			}
			voters = left
		}
	})
}

// checkNotRemoved fails unless there is a reason to keep the dead voters.
func checkNotRemoved(t *rapid.T, voters []Voter, silent map[uint64]int, after int) {
	dead := slices.ContainsFunc(voters, func(m Voter) bool { return silent[m.RaftID] >= after })
	if dead && len(voters) > minVoters && tolerated(voters) >= 0 {
		t.Fatalf("no member of %v was removed; silent ticks %v, limit %d", voters, silent, after)
	}
}

func TestToleratedFailuresBeforeAndAfterARemoval(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		voters, heard int
		took          bool
		before, after int // tolerated failures
	}{
		{3, 2, false, 0, 0}, // a group of two tolerates no more, and the third may return
		{4, 3, true, 0, 1},
		{5, 4, true, 1, 1},
		{5, 3, true, 0, 0}, // the next round starts as 4, 3
		{5, 2, false, -1, -1},
		{7, 4, true, 0, 0},
	} {
		var voters []Voter
		for n := range tt.voters {
			voters = append(voters, Voter{RaftID: uint64(n) + 1, Active: n < tt.heard})
		}
		u := unreachableTicks{}
		u.tick(voters)
		raftID, took := u.removable(voters, 1)
		if took != tt.took || tolerated(voters) != tt.before {
			t.Errorf("%d of %d reachable: removed %v, tolerates %d; want %v and %d", tt.heard, tt.voters, took, tolerated(voters), tt.took, tt.before)
		}
		if after := tolerated(without(voters, raftID)); after != tt.after {
			t.Errorf("%d of %d reachable: tolerates %d afterwards, want %d", tt.heard, tt.voters, after, tt.after)
		}
	}
}

// fiveManagers returns a world with five voters, of which the last is unreachable.
func fiveManagers(t *testing.T, removal time.Duration) *fixture {
	t.Helper()
	f := newFixture(t)
	f.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{
		Id: nodeN(9).Bytes(), Spec: &modelv1.ClusterSpec{DeadManagerRemoval: int64(removal)},
	}}})
	for n := byte(2); n <= 5; n++ {
		f.node(n, modelv1.Role_ROLE_MANAGER)
		f.do(putMember(&modelv1.Member{RaftId: uint64(n), Node: nodeN(n).Bytes(), Address: "10.0.0.2:2377", Voter: true}),
			putRole(nodeN(n).Bytes(), modelv1.Role_ROLE_MANAGER))
		f.group.voters = append(f.group.voters, Voter{RaftID: uint64(n), Active: n != 5})
	}
	return f
}

func TestAnUnreachableManagerIsRemovedWithAReason(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := fiveManagers(t, 10*time.Minute)
		ctx, stop := context.WithCancel(t.Context())
		over := make(chan struct{})
		go func() { defer close(over); _ = f.Run(ctx) }()
		time.Sleep(10*time.Minute - time.Second)
		synctest.Wait()
		f.lock(func() {
			if len(f.group.changes) != 0 {
				t.Errorf("changes before its time: %q", f.group.changes)
			}
		})
		time.Sleep(2 * time.Second)
		synctest.Wait()
		stop()
		<-over
		n := f.store.Snapshot().Node(nodeN(5))
		if f.store.Snapshot().Member(5) != nil || !slices.Equal(f.group.changes, []string{"remove"}) {
			t.Errorf("changes %q, want only the unreachable member removed", f.group.changes)
		}
		if n.GetRole() != modelv1.Role_ROLE_WORKER || n.GetSpec().GetRole() != modelv1.Role_ROLE_WORKER {
			t.Errorf("role = %v, desired role = %v, want worker for both", n.GetRole(), n.GetSpec().GetRole())
		}
		if !strings.Contains(n.GetRoleReason(), "unreachable for 10m0s") {
			t.Errorf("reason %q, want the time for which it was unreachable", n.GetRoleReason())
		}
	})
}

func TestNoManagerIsRemovedByDefault(t *testing.T) {
	t.Parallel()
	f := fiveManagers(t, 0)
	for range 100_000 {
		f.unreachableFor.tick(f.group.voters)
	}
	f.round(t.Context())
	if len(f.group.changes) != 0 {
		t.Errorf("changes %q, want none", f.group.changes)
	}
}

func TestANewLeaderCountsUnreachableTimeFromZero(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := fiveManagers(t, time.Minute)
		for range 3 { // each leads for less than the removal time
			ctx, stop := context.WithTimeout(t.Context(), 59*time.Second)
			if err := f.Run(ctx); err != nil {
				t.Error(err)
			}
			stop()
		}
		if len(f.group.changes) != 0 {
			t.Errorf("changes %q, want none", f.group.changes)
		}
	})
}

func TestAPromotionClearsTheReason(t *testing.T) {
	t.Parallel()
	f := fiveManagers(t, time.Minute)
	why := putRole(nodeN(5).Bytes(), modelv1.Role_ROLE_WORKER)
	why.GetNodeRole().Reason = "because"
	f.do(why)
	if got := f.store.Snapshot().Node(nodeN(5)).GetRoleReason(); got != "because" {
		t.Errorf("reason %q, want because", got)
	}
	f.do(putRole(nodeN(5).Bytes(), modelv1.Role_ROLE_MANAGER))
	if got := f.store.Snapshot().Node(nodeN(5)).GetRoleReason(); got != "" {
		t.Errorf("reason %q of a manager, want none", got)
	}
}
