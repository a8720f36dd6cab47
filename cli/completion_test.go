package cli_test

import (
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"

	"github.com/skep-project/skep/cli/completion"
	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
)

// complete calls ctl as the shell scripts do. The last word of line is the one being
// typed.
func complete(t testing.TB, s *clitest.Swarm, line string) []string {
	t.Helper()
	return strings.Split(strings.TrimSuffix(ask(t, s, strings.Split(line, " ")), "\n"), "\n")
}

func ask(t testing.TB, s *clitest.Swarm, words []string) string {
	t.Helper()
	host := "unix:///nonexistent/ctl.sock"
	if s != nil {
		socket, stop, err := s.Listen()
		if err != nil {
			t.Fatal(err)
		}
		defer stop()
		host = "unix://" + socket
	}
	streams := iostreams.Streams{LookupEnv: func(name string) (string, bool) { return host, name == "CTL_HOST" }}
	r := clitest.RunIn(t, t.Context(), nil, streams, append([]string{completion.HiddenCommand, "--"}, words...)...)
	if r.Code != 0 || r.Err != "" {
		t.Fatalf("completing %q: exit %d, stderr %q; want 0 and no stderr", words, r.Code, r.Err)
	}
	return r.Out
}

func TestCompletion(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ line, want string }{
		{"sw", "words swarm\tcreate, join, configure, leave, back up and restore a swarm"},
		{"__c", ""},
		{"node ls ", ""}, // takes no argument
		{"node li", ""},  // aliases work but are not offered
		{"node ls --q", "words --quiet\tshow ids only"},
		{"node ls --quiet --q", ""}, // already given
		{"node ls --stale=", "words --stale=true --stale=false"},
		{"node ls --format ", "words json"},
		{"service create --env A=1 --env", "words --env\tset the environment variable KEY=VALUE --env-file\tread environment variables from FILE, one KEY=VALUE per line"},
		{"service create --env-file ", "files"},
		{"service create alpine --r", ""}, // all arguments after the image belong to the container
		{"service create --restart-condition on", "words on-failure"},
		{"service create --update-failure-action ro", "words rollback"},
		{"service update ping --credential-spec", ""}, // a known flag that is not supported, so not offered
		{"service create --publish", "words --publish\tpublish a port of the containers on every node: PUBLISHED:TARGET[/udp]; with published=PORT,target=PORT,mode=host only on the nodes of the tasks; each further from=RANGE admits some clients, and refuses all others"},
		{"--run-dir ", "dirs"},
		{"daemon --state-dir ", "dirs"},
		{"daemon --log-format j", "words json"},
		{"swarm update --mass-failure-guard o", "words on off"},
		{"user create --role o", "words operator"},
		{"user create --role ro", "words rotator"},
		{"swarm token create --role ", "words worker manager"},
		{"swarm token ls --filter status=", "words status=active status=used status=expired status=revoked"},
		{"events --filter s", "words service="},
		{"events --filter type=s", "words type=swarm type=service type=secret"},
		{"network ls --filter type=", "words type=custom type=builtin"},
		{"network prune --filter l", "words label= label!="},
		{"network inspect f", "words front\t8uup0coc28zg"},
		{"service create --network b", "words back\teqp7y7e5ujhy"},
		{"service update --network-rm=f", "words --network-rm=front\t8uup0coc28zg"},
		{"service create --endpoint-mode ", "words vip dnsrr"},
		{"swarm update --data-path-encryption o", "words on off"},
		{"events --filter service=", "words service=ping\t6yjcspe7v581"},
		{"swarm init --no-standing", ""},
		{"node ps --filter membership", ""},
		{"node ls --filter membership=", "words membership=accepted membership=pending"},
		{"node ls --filter colour=", ""},
		{"service ps --filter node=dev1", "words node=dev10\tba8cvgn9pb4bbuhwvq8w1aw7v"},
		{"service ps ping pi", ""}, // already named
		{"exec ping.1", "words ping.1\tdev01"},
		{"service logs p", "words ping\t6yjcspe7v581"},
		{"service logs ping.1", "words ping.1\tdev01"},
		{"node nothing ", ""},
		{"node ls --nothing ", ""},
		{"info -- ", ""},
	} {
		got := strings.Join(complete(t, clitest.ThreeManagers().AddPing().AddNetworks(), tt.line), " ")
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("ctl %s (-want +got):\n%s", tt.line, diff)
		}
	}
}

func TestCompletionWithoutResponse(t *testing.T) {
	t.Parallel()
	worker := clitest.ThreeManagers()
	worker.Worker = true
	deaf := clitest.ThreeManagers()
	deaf.Fail["ListNodes"] = slices.Repeat([]error{rpc.Errorf(errdefs.ErrUnavailable, "election in progress")}, 1000)
	for name, s := range map[string]*clitest.Swarm{"no daemon": nil, "a worker": worker, "no leader": deaf} {
		if diff := cmp.Diff([]string{"words", "self"}, complete(t, s, "node inspect ")); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket) // accepts connections and never answers
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if got := ask(t, nil, []string{"--host=unix://" + socket, "node", "inspect", ""}); got != "words\nself\n" {
		t.Errorf("with a daemon that does not respond: got %q, want only self", got)
	}
}

func TestCompletionScripts(t *testing.T) {
	t.Parallel()
	check(t, clitest.Run(t, nil, "completion", "bash"), 0, "complete -F _ctl ctl\n")
	check(t, clitest.Run(t, nil, "completion", "zsh"), 0, "#compdef ctl\n")
	check(t, clitest.Run(t, nil, "completion", "fish"), 0, "complete -c ctl")
	check(t, clitest.Run(t, nil, "completion", "csh"), 2, "", "ctl: completion: want one shell: bash, zsh or fish\n")
	check(t, clitest.Run(t, nil, "completion"), 2, "", "ctl: completion: want one shell: bash, zsh or fish\n")
}

// FuzzCompletion completes arbitrary input. It checks that ctl prints no error, exits
// with 0, and offers only words that begin with the typed text.
func FuzzCompletion(f *testing.F) {
	for _, line := range []string{"", "node ls --f", "node ls --filter role=", "-", "--", "---", "--host", "--host=", "service create -e", "service create --mode=g", "node -qf", "-H x node", "help ", "service ps --filter node=x"} {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, line string) {
		words := strings.Split(line, " ")
		out := ask(t, nil, words)
		lines := strings.Split(strings.TrimSuffix(out, "\n"), "\n")
		switch {
		case out == "":
		case lines[0] == "files", lines[0] == "dirs":
		case lines[0] != "words" || len(lines) == 1:
			t.Errorf("completing %q: got %q, want a kind and words", line, out)
		default:
			for _, l := range lines[1:] {
				if word, _, _ := strings.Cut(l, "\t"); !strings.HasPrefix(word, words[len(words)-1]) {
					t.Errorf("completing %q offers %q", line, word)
				}
			}
		}
	})
}

func TestCompletionOffersTheIDOfANodeWhoseNameIsNotPlain(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	odd := s.Nodes[3].GetNode()
	odd.Description.Hostname = "w3$(true)"
	for _, task := range s.Tasks {
		task.Task.Slot, task.NodeName = 0, odd.GetDescription().GetHostname()
	}
	if got := complete(t, s, "node rm "); !slices.ContainsFunc(got, func(l string) bool { return strings.HasPrefix(l, formatter.ID(odd.GetId())+"\t") }) {
		t.Errorf("got %q, want the id of the node", got)
	}
	for _, line := range []string{"node rm ", "node rm w", "events --filter node=", "exec "} {
		for _, offer := range complete(t, s, line) {
			if word, _, _ := strings.Cut(offer, "\t"); strings.Contains(word, "$") {
				t.Errorf("%q: got the word %q", line, word)
			}
		}
	}
}
