package cli_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// crowdDev01 creates services while dev01 is the only active node, and then activates dev03. Each of services has the arguments of one.
func crowdDev01(s *clitest.Swarm, services ...string) {
	s.Helper()
	s.SetAvailability("dev02", modelv1.Availability_AVAILABILITY_PAUSE)
	s.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_PAUSE)
	for _, args := range services {
		s.Ctl("service create -q --update-monitor 2s " + args)
	}
	s.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_ACTIVE)
}

func TestServiceBalanceShowsAndMakesTheMoves(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		crowdDev01(s, "--name ping --replicas 6 --update-order start-first alpine", "--name db alpine", "--name web alpine")
		s.Want("service update --args missing db", 1)
		s.Want("service update --args missing web", 1)
		table := regexp.MustCompile(`^SERVICE   TASK      FROM      TO        WHY\n(ping      ping\.\d    dev01     dev03     dev01 runs 6, dev03 none\n){2}$`)
		r := s.RunLine("service balance --dry-run --max 2")
		check(t, r, 0, "", "ctl: not moved: db, web (its update is paused)\n", "ctl: 2 of 8 tasks would restart, one at a time per service (start-first: ping)\n", "ctl: 1 move left")
		if r.Took > 0 || !table.MatchString(r.Out) {
			t.Errorf("want two moves and no wait, got %v", r)
		}
		check(t, s.RunLine("service balance --max 2 ping"), 0, r.Out, "ctl: 2 of 6 tasks restart\n", "verify: Service converged\n")
		if got := s.Ctl("node ps dev03 --format {{.Name}}"); strings.Count(got, "ping.") != 2 {
			t.Errorf("dev03 has the tasks %q, want 2 of ping", got)
		}
		s.Ctl("service balance ping")
		s.Want("service balance ping", 0, "ctl: no task has a better place on another node\n")
	})
}

func TestABalanceComparesTheTasksOfAllServices(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		crowdDev01(s, "--name a alpine", "--name b alpine", "--name c alpine")
		s.Ctl("service create -d --name logs --mode global alpine")
		check(t, s.RunLine("service balance --dry-run a b c logs"), 0, ", of all services\n", "ctl: not moved: logs (it is global)\n")
	})
}

func TestServiceBalanceFailsIfATaskFailsOnItsNextNode(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		crowdDev01(s, "--name ping --replicas 2 alpine crash-on-3")
		s.Want("service balance", 1, "0 of 1 tasks moved: task ", "non-zero exit (1)")
	})
}

func TestADryRunShowsHowServicesReplaceTheirTasks(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		crowdDev01(s, "--name api --replicas 4 alpine", "--name web --replicas 4 --update-parallelism 2 --update-order start-first alpine", "--name db --replicas 6 --update-parallelism 3 alpine")
		for args, want := range map[string]string{
			"--max 1 api": "",
			"api":         ", one at a time per service",
			"api web":     ", one at a time per service (start-first: web; at the same time: web 2)",
			"web db":      " (start-first: web; at the same time: db 3, web 2)",
		} {
			s.Want("service balance --dry-run "+args, 0, " tasks would restart"+want+"\n")
		}
		clitest.OnAnswer(s, func(answer *controlv1.BalanceServicesResponse) error {
			answer.Services = nil // as an older manager
			return nil
		})
		s.Want("service balance --dry-run api", 0, "ctl: 2 of 4 tasks would restart\n")
	})
}

func TestSwarmUpdateTurnsAutomaticBalanceOn(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for text, want := range map[string]bool{" Auto\r": true, "off": false} {
			check(t, s.RunArgs("swarm", "update", "--balance", text), 0, "Swarm updated.\n")
			if got := s.Snapshot().Cluster().GetSpec().GetAutoBalance(); got != want {
				t.Errorf("--balance %q: automatic balance %t", text, got)
			}
		}
		s.Want("swarm update --balance on", 2, `--balance "on": want auto or off`)
	})
}
