package cli_test

import (
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
)

func TestPromoteWitnessWaitsForItsVote(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	check(t, clitest.Run(t, s, "node", "promote", "--replace", "dev10"), 2, "", "--replace needs --witness")
	check(t, clitest.Run(t, s, "node", "promote", "--witness", "dev10", "dev01"), 2, "", "a swarm has one witness")
	check(t, clitest.Run(t, s, "node", "promote", "--witness", "dev10"), 0, "Node dev10 is the witness. It stores the encrypted log and cannot read it. It votes when the number of managers is even.\n")
	check(t, clitest.Run(t, s, "node", "ls"), 0, "Witness (no vote)")
	check(t, clitest.Run(t, s, "node", "demote", "dev03", "dev10"), 0, "Manager dev10 demoted")
	check(t, clitest.Run(t, s, "node", "promote", "--witness", "dev10"), 0, "Node dev10 votes. It stores the encrypted log and cannot read it. The swarm now tolerates the loss of 1 of 3 voters.\n")
	check(t, clitest.Run(t, s, "node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"), 0, "dev10 Witness\n")
	check(t, clitest.Run(t, s, "node", "inspect", "dev10"), 0, `"Witness": true`)
}
