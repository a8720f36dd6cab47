package commands

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAClientKeepsItsAccessAfterItHasRotatedTheRoot(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true, Managers: 3, Nodes: 4}, func(s *clitest.Swarm) {
		s.Ctl("swarm join-token worker")
		s.Ctl("node promote dev04")
		s.Ctl("node demote dev02")
		c := s.Client("alice", modelv1.UserRole_USER_ROLE_ADMIN)
		if r := c.Run("--context far swarm ca --rotate --on-straggler quarantine"); r.Code != 0 || !strings.Contains(r.Err, "user alice: ") {
			s.Fatalf("got %v, want a rotation that has waited for alice", r)
		}
		if r := c.Run("--context far node ls"); r.Code != 0 {
			s.Error(r)
		}
	})
}
