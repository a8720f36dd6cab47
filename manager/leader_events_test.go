package manager

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/manager/consensus"
)

func TestReachabilityChangesAfterTwoEqualChecks(t *testing.T) {
	t.Parallel()
	r := &reachability{unreachable: map[uint64]bool{}, suspected: map[uint64]bool{}, wasUnreachable: func(m uint64) bool { return m == 4 }}
	check := func(active ...uint64) []uint64 {
		s := consensus.Status{RaftID: 1, Voters: []uint64{1, 2, 3}, Learners: []uint64{4}, Progress: map[uint64]consensus.Progress{}}
		for _, m := range active {
			s.Progress[m] = consensus.Progress{Active: true}
		}
		return r.changed(s)
	}
	for i, tt := range []struct {
		active, want []uint64
	}{
		{[]uint64{2, 3}, nil}, // a previous leader published 4 as unreachable
		{[]uint64{2}, nil},    // first check without 3
		{[]uint64{2, 3}, nil}, // 3 responds again
		{[]uint64{3}, nil},    // first check without 2
		{[]uint64{3}, []uint64{2}},
		{[]uint64{3}, nil}, // published only once
		{[]uint64{2, 3, 4}, nil},
		{[]uint64{2, 3, 4}, []uint64{2, 4}},
	} {
		if got := check(tt.active...); !slices.Equal(got, tt.want) {
			t.Errorf("check %d: members %d changed, want %d", i, got, tt.want)
		}
	}
}

func TestPreviousLeader(t *testing.T) {
	t.Parallel()
	var c leaderContext
	for _, leader := range []uint64{2, 0, 3, 0} {
		c.setLeader(t.Context(), leader)
	}
	if got := c.previousLeader(1); got != 3 {
		t.Errorf("previous leader of 1 is %d, want 3", got)
	}
	c.setLeader(t.Context(), 2)
	if got := c.previousLeader(1); got != 2 { // 1 leads already, but of has not recorded it yet
		t.Errorf("previous leader of 1 is %d, want 2", got)
	}
	c.setLeader(t.Context(), 1)
	if got := c.previousLeader(1); got != 2 {
		t.Errorf("previous leader of 1 is %d, want 2", got)
	}
}
