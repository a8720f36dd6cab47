package cli_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
)

func TestUnsupportedCommands(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"network connect net c1":               "ctl: network connect: containers without a service are not supported by this version\n",
		"service create --log-driver x alpine": "ctl: --log-driver \"x\": this version supports local, which is also called json-file, journald and none\n",
	} {
		check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, strings.Fields(line)...), 2, "", want)
	}
}

func TestCommandsOfDockerNameTheirCounterpart(t *testing.T) {
	t.Parallel()
	for line, want := range map[string][2]string{
		"run -d --name web nginx": {`there is no command "run"`, `"ctl service create IMAGE" runs containers`},
		"ps -a":                   {`there is no command "ps"`, `"ctl node ps" lists the tasks of this node, and "ctl service ps SERVICE" those of a service`},
		"service restart web":     {`there is no command "service restart"`, `"ctl service update --force SERVICE" replaces the tasks`},
		"container ls --help":     {`there is no command "container ls"`, `"ctl node ps" lists`},
	} {
		check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, strings.Fields(line)...), 2, "", "ctl: "+want[0]+"\n", "ctl: hint: "+want[1])
	}
}

func TestFlagsOfDockerRunNameThoseOfServices(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("service create -d --name ping alpine")
		for line, want := range map[string]string{
			"service create -v /data:/data alpine":   "hint: --mount type=volume,source=NAME,target=DIR, or",
			"service update -v /data:/data ping":     "hint: --mount-add type=volume,source=NAME,target=DIR, or",
			"service create -it alpine sh":           "--interactive is not supported: services run in the background\n",
			"service create --memory 100m alpine":    "hint: --limit-memory SIZE\n",
			"service create --rm alpine":             "hint: remove --rm\n",
			"service create --restart always alpine": "hint: --restart-condition none, on-failure or any\n",
			"service create -P --net shop alpine":    "hint: for --net: --network NETWORK; for --publish-all: --publish CONTAINER-PORT; the managers choose the other port\n",
			"service update --net shop ping":         "hint: --network-add NETWORK\n",
		} {
			s.Want(line, 2, want)
		}
	})
}

func TestAnInvalidValueNamesWhatTheFlagNeeds(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"service update --timeout 5 ping": `ctl: --timeout "5": want a duration, such as 5s or 10m`,
		"audit ls --tail x":               `ctl: --tail "x": want a number`,
	} {
		check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, strings.Fields(line)...), 2, "", want)
	}
}

// TestHelpShowsDefaultOnce also checks that help shows no default of 0 where omitting
// the flag has another meaning.
func TestHelpShowsDefaultOnce(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"", "swarm ca", "swarm init", "user create", "user renew", "audit ls", "node rm", "node demote", "service create", "token create"} {
		r := clitest.RunWithoutDaemon(t, iostreams.Streams{}, append(strings.Fields(command), "--help")...)
		for line := range strings.Lines(r.Out) {
			if strings.Count(line, "default: ") > 1 || strings.Contains(line, "(default: 0s)") && !strings.Contains(line, "-delay") || strings.Contains(line, "(default: false)") {
				t.Errorf("%s: %s", command, line)
			}
		}
	}
	for _, want := range []string{"0 when", "1 when", "2 when", "3 when", "4 when", "5 when"} {
		check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, "--help"), 0, want)
	}
}
