package cli_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// letDev01Hold adds the floating address 192.0.2.10, which dev01 takes. The given number of nodes are in its subnet.
func letDev01Hold(s *clitest.Swarm, candidates byte) {
	s.Helper()
	for n := range candidates {
		s.Describe(n+1, func(d *modelv1.NodeDescription) { d.Subnets = []string{d.GetAddress() + "/24"} })
	}
	time.AfterFunc(time.Second, func() { hold(s, 1) })
	check(s.T, s.RunLine("swarm update --address-add 192.0.2.10"), 0, "Swarm updated.\n", "node dev01 holds 192.0.2.10")
}

func hold(s *clitest.Swarm, n byte) {
	s.Describe(n, func(d *modelv1.NodeDescription) { d.FloatingAddresses = []string{"192.0.2.10"} })
}

func TestSwarmUpdateAddsAndRemovesFloatingAddresses(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		letDev01Hold(s, 1)
		run := func(flags string) clitest.Result { return s.RunLine("swarm update " + flags) }
		check(t, run("--address-add 192.0.2.10/24"), 2, "", "without a prefix length")
		check(t, run("--address-rm web"), 2, "", "IPv4 or IPv6")
		check(t, run("--address-add 192.0.2.11 --timeout 2s"), 0, "Swarm updated.\n", "no node holds 192.0.2.11 yet")
		check(t, run("--address-rm 192.0.2.12"), 0, "Swarm updated.\n", "no such address, so nothing was removed")
		check(t, run("--address-rm 192.0.2.10,192.0.2.11"), 2, "", "repeat the flag")
		check(t, run("--address-add 192.0.2.10,constraint=node.id!=a"), 0, "Swarm updated.\n", "holds")
		check(t, run("--address-add 192.0.2.10"), 0, "Swarm updated.\n", `"192.0.2.10,constraint=node.id!=a" is now "192.0.2.10"`)
		check(t, run("--address-rm 192.0.2.10 --address-add address=192.0.2.11,announce=false"), 0, "Swarm updated.\n")
		check(t, s.RunLine("info"), 0, " Floating Addresses:\n  192.0.2.11,announce=false\n")
	})
}

func TestAReadyNodeShowsItsFloatingAddresses(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		letDev01Hold(s, 1)
		check(t, s.RunLine("node ls"), 0, "FLOATING ADDRESS")
		check(t, s.RunArgs("node", "ls", "--format", "{{.Hostname}} {{.FloatingAddresses}}"), 0, "dev01 192.0.2.10\n")
		check(t, s.RunLine("node inspect --format {{.Status.FloatingAddresses}} dev01"), 0, "[192.0.2.10]")
		check(t, s.RunLine("node inspect --pretty dev01"), 0, "Floating Addresses")
		s.PowerOff(1)
		if got := s.RunLine("node ls").Out; strings.Contains(got, "FLOATING") {
			t.Errorf("got %q, want no column without a holder", got)
		}
	})
}

func TestADrainWaitsUntilAnotherNodeHoldsTheFloatingAddress(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		letDev01Hold(s, 1)
		s.Want(drainDev01, 0, "it is the last candidate")
	})
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		letDev01Hold(s, 3)
		s.Want(drainDev01+" --timeout 2s", 0, "no other node holds the floating address 192.0.2.10")
		time.AfterFunc(time.Second, func() { hold(s, 2) })
		if r := s.Want(drainDev01, 0); r.Err != "" || r.Took < time.Second {
			t.Errorf("want a wait for the move and no warning, got %v", r)
		}
	})
}
