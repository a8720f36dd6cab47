package cli_test

import (
	"testing"

	"github.com/skep-project/skep/cli/clitest"
)

func TestAnUpdateWhoseLimitDoesNotWorkFailsUnlessItIsDetached(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		deploy := func(from string) string {
			return s.Deploy("db: {image: db, ports: [{published: 80, target: 80, x-skep: {from: [" + from + "]}}]}")
		}
		s.Ctl(deploy("192.0.2.1"))
		s.PowerOff(3)
		const reason = "nodes that are not ready can serve the previous clients until they reach a manager: dev03"
		const failure = "service s_db is updated, but the new limit does not work yet: " + reason
		check(t, s.RunLine(deploy("192.0.2.2")), 4, "Updating service s_db\n", failure)
		check(t, s.RunLine("service update --publish-add published=80,target=80,from=192.0.2.3 s_db"), 4, "s_db\n", failure)
		check(t, s.RunLine("service update --publish-add published=80,target=80,from=192.0.2.4 --detach s_db"), 0, "s_db\n", reason)
	})
}

func TestACommandExitsWith4WhileANodeHasNotClosedAPort(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		deploy := func(ports string) string {
			return s.Deploy("db: {image: db, ports: [" + ports + "], deploy: {replicas: 3}}")
		}
		s.Ctl(deploy("81:80, 82:80"))
		s.Ctl(deploy("81:80")) // each node confirms it
		s.PowerOff(2)
		s.PowerOff(3)
		s.Ctl(deploy("") + " --detach")
		const open = "service s_db is updated, but a removed or limited port can still be open on dev02, dev03"
		s.Want(deploy(""), 4, "nothing has changed", open, "ctl explain s_db")
		check(t, s.RunLine("service update s_db"), 4, "s_db\n", open)
		check(t, s.RunLine("service update --detach s_db"), 0, "s_db\n")

		const removed = "service s_db is removed, but its port can still be open on dev02, dev03"
		s.Want("service rm s_db", 4, removed)
		s.Want("stack rm s", 4, removed)
		s.Ctl("service create -q --name s_d --publish published=79,target=80,from=192.0.2.1 db")
		s.Want("service create -q --name s_db --publish published=80,target=80,from=192.0.2.1 db", 4, removed)
	})
}
