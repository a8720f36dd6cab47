package cli_test

import (
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestMachineRefusesInvalidCommandLines(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"add":                            "no host given",
		"add -- -oProxyCommand=x":        "want [USER@]HOST[:PORT]",
		"add --label =x b":               "want KEY=VALUE",
		"add --parallel 0 b":             "want at least 1",
		"add --ask-sudo b":               "needs a terminal",
		"add --ssh ssh;x b":              "want one command",
		"add --key k --unsigned b":       "exclude each other",
		"upgrade --key machine_test.go":  "line 1: want a public key",
		"upgrade --timeout 0s":           "must be greater than 0",
		"init a b":                       "want one host",
		"init --name default --ssh no a": "choose another one with --name",
		"rm":                             "no node given",
	} {
		check(t, clitest.Run(t, clitest.ThreeManagers(), strings.Fields("machine "+line)...), 2, "", want)
	}
	check(t, clitest.Run(t, nil, "machine", "upgrade", "--print"), 3, "", "no daemon answers")
}

func TestMachineShowsHowNodesAreReached(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Nodes[3].Node.Spec.Labels = map[string]string{"skep.ssh": "admin@192.0.2.4:2222"}
	check(t, clitest.Run(t, s, "machine", "ls"), 0, "dev01      manager   Ready     192.0.2.1   v0.1.0    (this host)\n")
	check(t, clitest.Run(t, s, "machine", "ls"), 0, "dev10      worker    Ready     192.0.2.4   v0.1.0    admin@192.0.2.4:2222\n")
	check(t, clitest.Run(t, s, "machine", "ssh", "--print", "dev10", "ls", "-l"), 0, "ssh -l admin -p 2222 -- 192.0.2.4 ls -l\n")
	check(t, clitest.Run(t, s, "machine", "ssh", "--print", "dev02"), 1, "", "node dev02 has no address for ssh", "ctl machine add USER@HOST")
}

func TestOnlyAnAdminAddsAndRemovesHosts(t *testing.T) {
	t.Parallel()
	operator := clitest.ThreeManagers().RemoteClient(t, modelv1.UserRole_USER_ROLE_OPERATOR)
	for _, command := range []string{"add", "rm"} {
		check(t, operator.Run("--context", "far", "machine", command, "--ssh", "false", "dev10"), 1, "", "the role admin is required")
	}
}
