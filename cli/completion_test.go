package cli_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/completion"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/swarmtest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// completions calls ctl as the shell scripts do, and returns its lines. The last word of line is the one being typed.
func completions(s *clitest.Swarm, line string) []string {
	s.Helper()
	return completionLines(s.T, s.RunArgs(completionArgs(line)...))
}

func completionsWithoutDaemon(t *testing.T, line string) []string {
	t.Helper()
	streams := iostreams.Streams{LookupEnv: func(name string) (string, bool) { return "unix://" + clitest.Socket, name == "CTL_HOST" }}
	return completionLines(t, clitest.RunWithoutDaemon(t, streams, completionArgs(line)...))
}

func completionArgs(line string) []string {
	return append([]string{completion.HiddenCommand, "--"}, strings.Split(line, " ")...)
}

func completionLines(t *testing.T, r clitest.Result) []string {
	t.Helper()
	if r.Code != 0 || r.Err != "" {
		t.Fatalf("completion: exit %d, stderr %q; want 0 and no stderr", r.Code, r.Err)
	}
	return strings.Split(strings.TrimSuffix(r.Out, "\n"), "\n")
}

func TestCompletion(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		front, back := s.Network("front").String()[:12], s.Network("back").String()[:12]
		ping := s.Ctl("service create --quiet --update-monitor 1ms --name ping --constraint node.role==manager --network front alpine")[:12]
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
			{"network inspect fron", "words front\t" + front},
			{"service create --network back", "words back\t" + back},
			{"service update --network-rm=fron", "words --network-rm=front\t" + front},
			{"service create --endpoint-mode ", "words vip dnsrr"},
			{"swarm update --data-path-encryption o", "words on off"},
			{"events --filter service=", "words service=ping\t" + ping},
			{"swarm init --no-standing", ""},
			{"node ps --filter membership", ""},
			{"node ls --filter membership=", "words membership=accepted membership=pending"},
			{"node ls --filter colour=", ""},
			{"service ps --filter node=dev03", "words node=dev03\t" + swarmtest.Num(3).String()},
			{"service ps ping pi", ""}, // already named
			{"exec ping.1", "words ping.1\tdev01"},
			{"service logs p", "words ping\t" + ping},
			{"service logs ping.1", "words ping.1\tdev01"},
			{"node nothing ", ""},
			{"node ls --nothing ", ""},
			{"info -- ", ""},
		} {
			got := strings.Join(completions(s, tt.line), " ")
			if diff := cmp.Diff(tt.want, got); diff != "" {
				s.Errorf("ctl %s (-want +got):\n%s", tt.line, diff)
			}
		}
	})
}

func TestCompletionWithoutResponse(t *testing.T) {
	t.Parallel()
	const line = "node inspect "
	got := map[string][]string{"no daemon": completionsWithoutDaemon(t, line)}
	clitest.InSwarm(t, clitest.Config{OnWorker: true}, func(s *clitest.Swarm) { got["a worker"] = completions(s, line) })
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Fail("ListNodes", slices.Repeat([]error{rpc.Errorf(errdefs.ErrUnavailable, "election in progress")}, 1000)...)
		got["no leader"] = completions(s, line)
		s.Fail("ListNodes")
		clitest.OnRequest(s, func(ctx context.Context, _ proto.Message) error {
			<-ctx.Done()
			return ctx.Err()
		})
		got["a daemon that does not respond"] = completions(s, line)
	})
	for name, lines := range got {
		if diff := cmp.Diff([]string{"words", "self"}, lines); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestCompletionScripts(t *testing.T) {
	t.Parallel()
	check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, "completion", "bash"), 0, "complete -F _ctl ctl\n")
	check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, "completion", "zsh"), 0, "#compdef ctl\n")
	check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, "completion", "fish"), 0, "complete -c ctl")
	check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, "completion", "csh"), 2, "", "ctl: completion: want one shell: bash, zsh or fish\n")
	check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, "completion"), 2, "", "ctl: completion: want one shell: bash, zsh or fish\n")
}

// FuzzCompletion completes arbitrary input. It checks that ctl prints no error, exits
// with 0, and offers only words that begin with the typed text.
func FuzzCompletion(f *testing.F) {
	for _, line := range []string{"", "node ls --f", "node ls --filter role=", "-", "--", "---", "--host", "--host=", "service create -e", "service create --mode=g", "node -qf", "-H x node", "help ", "service ps --filter node=x"} {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, line string) {
		words := strings.Split(line, " ")
		lines := completionsWithoutDaemon(t, line)
		switch {
		case len(lines) == 1 && lines[0] == "":
		case lines[0] == "files", lines[0] == "dirs":
		case lines[0] != "words" || len(lines) == 1:
			t.Errorf("completing %q: got %q, want a kind and words", line, lines)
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
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Describe(3, func(d *modelv1.NodeDescription) { d.Hostname = "w3$(true)" })
		s.Ctl("service create --quiet --update-monitor 1ms --name ping --mode global alpine")
		if got := completions(s, "node rm "); !slices.ContainsFunc(got, func(l string) bool { return strings.HasPrefix(l, swarmtest.Num(3).String()+"\t") }) {
			s.Errorf("got %q, want the id of the node", got)
		}
		for _, line := range []string{"node rm ", "node rm w", "events --filter node=", "exec "} {
			for _, offer := range completions(s, line) {
				if word, _, _ := strings.Cut(offer, "\t"); strings.Contains(word, "$") {
					s.Errorf("%q: got the word %q", line, word)
				}
			}
		}
	})
}
