package cli_test

import (
	"testing"
	"time"

	clitest "github.com/skep-project/skep/cli/faketest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestCommandsShowThatLogTimeIsAhead(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	s.Cluster.LogTimeAhead = int64(24 * time.Hour)
	s.Explanation = &controlv1.ExplainResponse{Object: "service ping", LogTimeAhead: int64(24 * time.Hour)}
	s.Edit(func(s *clitest.Swarm) {
		edit(s.Tasks, func(t *controlv1.TaskView) {
			t.Task.Status.At, t.StateSince = clitest.Ago(24*time.Hour), clitest.Ago(7*time.Minute)
		})
	})
	check(t, clitest.Run(t, s, "info"), 0, " Log Time: 24h0m0s ahead of the manager's clock; see \"ctl explain self\"\n")
	check(t, clitest.Run(t, s, "explain", "ping"), 0, "the swarm's log time is 24h0m0s ahead of the manager's clock\n")
	check(t, clitest.Run(t, s, "service", "ps", "ping"), 0, "Running 7 minutes ago")
}
