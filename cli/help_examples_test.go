package cli_test

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mattn/go-shellwords"

	"github.com/skep-project/skep/cli"
	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// exampleFiles are the files that the examples name.
var exampleFiles = map[string]string{
	"stack.yml":      "services:\n  web:\n    image: nginx:1.27\n",
	"production.yml": "services:\n  web:\n    deploy:\n      replicas: 3\n",
	"key.pem":        "key",
	"password.txt":   "password",
	"token.txt":      clitest.WorkerToken,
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
			clitest.InSwarm(t, clitest.Config{Managers: 3, Nodes: 4, CA: true}, func(s *clitest.Swarm) {
				prepareExample(s, guide.Command)
				r := s.RunIn(s.Context(), streams, args[1:]...)
				if hasFindings := guide.Command == "swarm check" && r.Code == 1 && strings.Contains(r.Out, " findings, "); r.Code != 0 && !hasFindings {
					s.Errorf("%s: want the exit code 0, got %v", example.Line, r)
				}
			})
		}
	}
}

// prepareExample creates the objects that the examples of the command expect.
func prepareExample(s *clitest.Swarm, command string) {
	s.Helper()
	switch {
	case command == "swarm init" || command == "swarm join":
		s.Daemon.State = &localv1.InfoResponse{State: localv1.State_STATE_INACTIVE, Hostname: "dev01"}
	case command == "node rm":
		s.Describe(4, func(d *modelv1.NodeDescription) { d.Hostname = "dev10" })
		s.PowerOff(4)
	case command == "service create" || command == "secret rotate":
		s.Ctl("secret create db-password password.txt")
	case command == "stack rollback":
		for _, tag := range []string{"1", "2"} {
			s.Ctl(s.Deploy("web: {image: 'app:"+tag+"'}") + "hop")
		}
	case command == "service rollback":
		s.Ctl("service create --detach --name web nginx:1.26")
		s.Ctl("service update --detach --image nginx:1.27 web")
	case command == "exec" || command == "explain" || strings.HasPrefix(command, "service "):
		s.Ctl("service create --quiet --update-monitor 1ms --name web nginx:1.27")
		succeed := func(context.Context, *clitest.Process) int32 { return 0 }
		s.Containers.Programs = map[string]clitest.Program{"sh": succeed, "ls": succeed}
		if command == "service logs" { // --follow ends with the service
			removal := time.AfterFunc(time.Minute, func() { s.Ctl("service rm web") })
			s.Cleanup(func() { removal.Stop() })
		}
	}
}

func TestHelpShowsGroupsAndExamples(t *testing.T) {
	t.Parallel()
	withExamples := 0
	for _, guide := range cli.Guides {
		r := clitest.RunWithoutDaemon(t, iostreams.Streams{}, append(strings.Fields(guide.Command), "--help")...)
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
	check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, "--help"), 0, "\nCommon commands:\n  service ")
	check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, "service", "create", "--help"), 0, "\nCommon options:\n      --name ")
	check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, "service", "update", "--help"), 0, "\nCommon options:\n      --image ")
}
