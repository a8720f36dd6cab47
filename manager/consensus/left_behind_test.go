package consensus

import (
	"testing"
)

func TestAMemberWithAHungDiskIsLeftBehindOnlyIfTheOthersCommit(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		hung []uint64
		want bool
	}{"follower": {[]uint64{2}, true}, "former leader": {[]uint64{1}, true}, "majority": {[]uint64{2, 3}, false}} {
		g := newTestGroup(t, 1, 2, 3)
		leader, c := g.elect(1), g.cores[tt.hung[0]]
		after := func(timeouts int, when string, want bool) {
			t.Helper()
			g.tick(timeouts * int(c.cfg.ElectionTicks))
			if got := c.Status(); got.LeftBehind != want || c.digest().leftBehind != want {
				t.Errorf("%s, %s: status %+v, digest %+v; want left behind: %v", name, when, got, c.digest(), want)
			}
		}
		for _, m := range tt.hung {
			g.hungDisks[m] = true
		}
		leader.Propose(NewProposal([]byte("x")))
		after(leftBehindTimeouts-1, "slow write", false)
		after(2, "hung write", tt.want)
		clear(g.hungDisks)
		after(1, "repaired", false)
	}
}
