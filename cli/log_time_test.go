package cli_test

import (
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
)

func TestCommandsShowThatLogTimeIsAhead(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Raft.Advance(24 * time.Hour)
		s.Ctl("service create -d --name ping alpine")
		check(t, s.RunLine("info"), 0, " Log Time: 24h0m0s ahead of the manager's clock; see \"ctl explain self\"\n")
		check(t, s.RunLine("explain ping"), 0, "the swarm's log time is 24h0m0s ahead of the manager's clock\n")
		time.Sleep(10 * time.Second)
		check(t, s.RunLine("service ps ping"), 0, "Running 9 seconds ago")
	})
}
