package cli_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestPromoteShowsWhyTheNodeFails(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		const fault = "it cannot be reached at 192.0.2.2:2377"
		s.Describe(2, func(d *modelv1.NodeDescription) { d.PromotionFault = fault })
		r := s.RunLine("node promote dev02 --timeout 5s")
		check(s.T, r, 1, "", "ctl: gave up after 5s waiting for node dev02 to become a manager: "+fault+"\n", `"ctl explain dev02"`)
		if n := strings.Count(r.Err, "ctl: warning: node dev02 has failed to become a manager and keeps trying: "+fault); n != 1 {
			s.Errorf("got %d warnings, want one: %s", n, r.Err)
		}
	})
}
