package cli_test

import (
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
)

func TestMachineRefusesInvalidCommandLines(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for line, want := range map[string]string{
			"add":                            "no host given",
			"add -- -oProxyCommand=x":        "want [USER@]HOST[:PORT]",
			"add --label =x b":               "want KEY=VALUE",
			"add --parallel 0 b":             "want at least 1",
			"add --ask-sudo b":               "needs a terminal",
			"add --ssh 'ssh;x' b":            "want one command",
			"add --key k --unsigned b":       "exclude each other",
			"upgrade --key machine_test.go":  "line 1: want a public key",
			"upgrade --timeout 0s":           "must be greater than 0",
			"init a b":                       "want one host",
			"init --name default --ssh no a": "choose another one with --name",
			"rm":                             "no node given",
		} {
			s.Want("machine "+line, 2, want)
		}
		check(s.T, clitest.RunWithoutDaemon(s.T, iostreams.Streams{}, "machine", "upgrade", "--print"), 3, "", "no daemon answers")
	})
}

func TestMachineShowsHowNodesAreReached(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Nodes: 4}, func(s *clitest.Swarm) {
		s.Ctl("node update --label-add skep.ssh=admin@192.0.2.4:2222 dev04")
		shows(s, "machine ls", "dev01      manager   Ready     192.0.2.1   v0.5.0    (this host)\n")
		shows(s, "machine ls", "dev04      worker    Ready     192.0.2.4   v0.5.0    admin@192.0.2.4:2222\n")
		shows(s, "machine ssh --print dev04 ls -l", "ssh -l admin -p 2222 -- 192.0.2.4 ls -l\n")
		s.Want("machine ssh --print dev02", 1, "node dev02 has no address for ssh", "ctl machine add USER@HOST")
	})
}

func TestOnlyAnAdminAddsAndRemovesHosts(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withCA, func(s *clitest.Swarm) {
		operator := s.Client("alice", modelv1.UserRole_USER_ROLE_OPERATOR)
		for _, command := range []string{"add", "rm"} {
			check(s.T, operator.RunArgs("--context", "far", "machine", command, "--ssh", "false", "dev04"), 1, "", "the role admin is required")
		}
	})
}
