package cli_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/mattn/go-shellwords"

	"github.com/skep-project/skep/cli"
	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// exampleFiles are the files that the examples name.
var exampleFiles = map[string]string{
	"stack.yml":      "services:\n  web:\n    image: nginx:1.27\n",
	"production.yml": "services:\n  web:\n    deploy:\n      replicas: 3\n",
	"key.pem":        "key",
	"password.txt":   "password",
	"token.txt":      "SWMTKN-1-0zq5k1zwxqo8hills9d3ezxu2dzxwuy3t2dcz4vdc1kj01saiy-6aj42alvbpqb0y9zzxgy127ko",
}

// monitorsTasks lists the commands that would watch their new tasks for seconds.
var monitorsTasks = []string{"service create", "service update", "service scale", "service rollback", "stack deploy"}

// TestEachExampleSucceeds runs the examples instead of only parsing them, because most commands check
// their arguments and the values of their flags when they run.
func TestEachExampleSucceeds(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, content := range exampleFiles {
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, guide := range cli.Guides {
		for _, example := range guide.Examples {
			args, err := shellwords.Parse(example.Line)
			if err != nil || !strings.HasPrefix(example.Line+" ", "ctl "+guide.Command+" ") {
				t.Errorf("%s: want a command line of ctl %s (%v)", example.Line, guide.Command, err)
				continue
			}
			if slices.Contains(monitorsTasks, guide.Command) {
				args = slices.Insert(args, 1+len(strings.Fields(guide.Command)), "--detach")
			}
			streams := iostreams.Streams{In: strings.NewReader("input"), Console: &fakeConsole{}}
			if r := clitest.RunIn(t, t.Context(), swarmForExample(t, guide.Command), streams, args[1:]...); r.Code != 0 {
				t.Errorf("%s: exit code %d, want 0:\n%s", example.Line, r.Code, r.Err)
			}
		}
	}
}

// swarmForExample returns a fake swarm with the objects that the examples of the command expect.
func swarmForExample(t *testing.T, command string) *clitest.Swarm {
	t.Helper()
	if command == "swarm init" || command == "swarm join" {
		return swarmFor("fresh.txt")
	}
	s := withProgram(exits(0, ""))
	s.Explanation = &controlv1.ExplainResponse{}
	run := func(line string) {
		check(t, clitest.Run(t, s, strings.Fields(line)...), 0, "")
	}
	run("secret create db-password password.txt")
	switch command {
	case "service create":
	case "service rollback":
		run("service create --detach --name web nginx:1.26")
		run("service update --detach --image nginx:1.27 web")
	case "node rm":
		s.Nodes[3].Node.Status.State = modelv1.NodeState_NODE_STATE_DOWN
	default:
		run("service create --detach --name web nginx:1.27")
	}
	return s
}

func TestHelpShowsGroupsAndExamples(t *testing.T) {
	t.Parallel()
	withExamples := 0
	for _, guide := range cli.Guides {
		r := clitest.Run(t, nil, append(strings.Fields(guide.Command), "--help")...)
		for _, example := range guide.Examples {
			check(t, r, 0, "\n  "+example.Line+"\n")
		}
		if len(guide.Examples) > 0 {
			withExamples++
		}
	}
	if withExamples < 25 {
		t.Errorf("%d commands have examples, want at least 25", withExamples)
	}
	check(t, clitest.Run(t, nil, "--help"), 0, "\nCommon commands:\n  service ")
	check(t, clitest.Run(t, nil, "service", "create", "--help"), 0, "\nCommon options:\n      --name ")
	check(t, clitest.Run(t, nil, "service", "update", "--help"), 0, "\nCommon options:\n      --image ")
}
