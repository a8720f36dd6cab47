package cli_test

import (
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// floatingSwarm returns a swarm in which dev01 holds 192.0.2.10. The first nodes are its candidates.
func floatingSwarm(candidates int) *clitest.Swarm {
	s, a := clitest.ThreeManagers(), &modelv1.FloatingAddress{Address: "192.0.2.10"}
	for _, n := range s.Nodes[:candidates] {
		a.Candidates = append(a.Candidates, n.GetNode().GetId())
	}
	s.Cluster.Cluster.FloatingAddresses = []*modelv1.FloatingAddress{a}
	s.Nodes[0].Node.Description.FloatingAddresses = []string{a.GetAddress()}
	return s
}

func TestSwarmUpdateAddsAndRemovesFloatingAddresses(t *testing.T) {
	t.Parallel()
	s := floatingSwarm(1)
	run := func(flags string) clitest.Result { return clitest.Run(t, s, strings.Fields("swarm update "+flags)...) }
	check(t, run("--address-add 192.0.2.10/24"), 2, "", "without a prefix length")
	check(t, run("--address-rm web"), 2, "", "IPv4 or IPv6")
	check(t, run("--address-add 192.0.2.10"), 0, "Swarm updated.\n", "node dev01 holds 192.0.2.10")
	check(t, run("--address-add 192.0.2.11 --timeout 2s"), 0, "Swarm updated.\n", "no node holds 192.0.2.11 yet")
	check(t, run("--address-rm 192.0.2.12"), 0, "Swarm updated.\n", "no such address, so nothing was removed")
	check(t, run("--address-rm 192.0.2.10,192.0.2.11"), 2, "", "repeat the flag")
	check(t, run("--address-add 192.0.2.10,constraint=node.id!=a"), 0, "Swarm updated.\n", "holds")
	check(t, run("--address-add 192.0.2.10"), 0, "Swarm updated.\n", `"192.0.2.10,constraint=node.id!=a" is now "192.0.2.10"`)
	check(t, run("--address-rm 192.0.2.10 --address-add address=192.0.2.11,announce=false"), 0, "Swarm updated.\n")
	check(t, clitest.Run(t, s, "info"), 0, " Floating Addresses:\n  192.0.2.11,announce=false\n")
}

func TestAReadyNodeShowsItsFloatingAddresses(t *testing.T) {
	t.Parallel()
	s := floatingSwarm(1)
	check(t, clitest.Run(t, s, "node", "ls"), 0, "FLOATING ADDRESS")
	check(t, clitest.Run(t, s, "node", "ls", "--format", "{{.Hostname}} {{.FloatingAddresses}}"), 0, "dev01 192.0.2.10\n")
	check(t, clitest.Run(t, s, "node", "inspect", "--format", "{{.Status.FloatingAddresses}}", "dev01"), 0, "[192.0.2.10]")
	check(t, clitest.Run(t, s, "node", "inspect", "--pretty", "dev01"), 0, "Floating Addresses")
	s.Nodes[0].Node.Status.State = modelv1.NodeState_NODE_STATE_DOWN
	if got := clitest.Run(t, s, "node", "ls").Out; strings.Contains(got, "FLOATING") {
		t.Errorf("got %q, want no column without a holder", got)
	}
}

func TestADrainWaitsUntilAnotherNodeHoldsTheFloatingAddress(t *testing.T) {
	t.Parallel()
	check(t, updateDev01(t, floatingSwarm(1), "--availability drain"), 0, "dev01\n", "it is the last candidate")
	s := floatingSwarm(3)
	check(t, updateDev01(t, s, "--availability drain --timeout 2s"), 0, "dev01\n", "no other node holds the floating address 192.0.2.10")
	s.Edit(func(s *clitest.Swarm) { s.Nodes[1].Node.Description.FloatingAddresses = []string{"192.0.2.10"} })
	if r := updateDev01(t, s, "--availability drain"); r.Code != 0 || r.Err != "" {
		t.Errorf("after the move: got exit %d and %q, want no warning", r.Code, r.Err)
	}
}
