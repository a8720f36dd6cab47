package cli_test

import (
	"testing"

	"github.com/skep-project/skep/cli/clitest"
)

func TestPromoteWitnessWaitsForItsVote(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Managers: 3, Nodes: 4}, func(s *clitest.Swarm) {
		s.Want("node promote --replace dev04", 2, "--replace needs --witness")
		s.Want("node promote --witness dev04 dev01", 2, "a swarm has one witness")
		shows(s, "node promote --witness dev04", "Node dev04 is the witness. It stores the encrypted log and cannot read it. It votes when the number of managers is even.\n")
		shows(s, "node ls", "Witness (no vote)")
		shows(s, "node demote dev03 dev04", "Manager dev04 demoted")
		shows(s, "node promote --witness dev04", "Node dev04 votes. It stores the encrypted log and cannot read it. The swarm now tolerates the loss of 1 of 3 voters.\n")
		shows(s, "node ls --format '{{.Hostname}} {{.ManagerStatus}}'", "dev04 Witness\n")
		shows(s, "node inspect dev04", `"Witness": true`)
	})
}
