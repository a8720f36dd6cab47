package cli_test

import (
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
)

func TestPromoteShowsWhyTheNodeFails(t *testing.T) {
	t.Parallel()
	const fault = "it cannot be reached at 192.0.2.10:2377"
	s := clitest.ThreeManagers()
	s.Nodes[3].Node.Description.PromotionFault = fault
	s.LearnerPolls = 1 << 30
	r := clitest.Run(t, s, "node", "promote", "dev10", "--timeout", "5s")
	check(t, r, 1, "", "ctl: gave up after 5s waiting for node dev10 to become a manager: "+fault+"\n", `"ctl explain dev10"`)
	if n := strings.Count(r.Err, "ctl: warning: node dev10 has failed to become a manager and keeps trying: "+fault); n != 1 {
		t.Errorf("got %d warnings, want one: %s", n, r.Err)
	}
}
