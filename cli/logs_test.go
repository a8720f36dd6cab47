package cli_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func logLine(at time.Duration, text string) *localv1.LogLine {
	return &localv1.LogLine{Time: clitest.Epoch.Add(at).UnixNano(), Text: []byte(text)}
}

// withLogs runs a test in a swarm in which the tasks web.1 and web.10 on dev02 have printed lines.
func withLogs(t *testing.T, test func(s *clitest.Swarm)) {
	t.Helper()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("service create --quiet --update-monitor 1ms --name web --replicas 10 --constraint node.hostname==dev02 --log-opt tag=web --log-opt labels=tier --container-label tier=front nginx")
		long, failed := logLine(3, "lo"), logLine(5, "fai\x1b[2Jled")
		long.Partial, failed.Stderr = true, true
		s.Print(s.RunningTask("web.1").ID, logLine(1, "\x1b[32mhello\x1b[0m\r"))
		s.Print(s.RunningTask("web.10").ID, long, logLine(4, "ng"), failed)
		test(s)
	})
}

func TestServiceLogsFormats(t *testing.T) {
	t.Parallel()
	withLogs(t, func(s *clitest.Swarm) {
		first := s.RunningTask("web.1")
		one, ten := formatter.ShortID(first.ID.Bytes()), formatter.ShortID(s.RunningTask("web.10").ID.Bytes())
		details := "node=" + first.Node.String() + ",service=" + first.Service.String() + ",task=" + first.ID.String() + ",tag=web,tier=front,stream=stdout "
		for _, tt := range []struct{ flags, out, err string }{
			{"", "web.1." + one + "@dev02     | \x1b[32mhello\x1b[0m\r\nweb.10." + ten + "@dev02    | long\n", "web.10." + ten + "@dev02    | fai\x1b[2Jled\n"},
			{"--no-task-ids -t", "2026-03-01T12:00:00.000000001Z web.1@dev02     | \x1b[32mhello\x1b[0m\r\n2026-03-01T12:00:00.000000003Z web.10@dev02    | long\n",
				"2026-03-01T12:00:00.000000005Z web.10@dev02    | fai\x1b[2Jled\n"},
			{"--raw -t", "2026-03-01T12:00:00.000000001Z \x1b[32mhello\x1b[0m\r\n2026-03-01T12:00:00.000000003Z long\n", "2026-03-01T12:00:00.000000005Z fai\x1b[2Jled\n"},
			{"--raw --details", details + "\x1b[32mhello", ""},
			{"--raw", "\x1b[32mhello\x1b[0m\r\nlong\n", "fai\x1b[2Jled\n"},
			{"--no-trunc --no-task-ids --no-resolve", first.Service.String() + ".1@" + first.Node.String(), ""},
			{"--details --no-trunc", "." + first.ID.String() + "@dev02     | " + details + "\x1b", "stream=stderr fai"},
		} {
			r := s.RunArgs(append(strings.Fields("service logs "+tt.flags), "web")...)
			if r.Code != 0 || !strings.Contains(r.Out, tt.out) || !strings.Contains(r.Err, tt.err) {
				s.Errorf("%s: exit %d\n%q\nand\n%q; want\n%q\nand\n%q", tt.flags, r.Code, r.Out, r.Err, tt.out, tt.err)
			}
		}
	})
}

func TestServiceLogsCannotControlATerminal(t *testing.T) {
	t.Parallel()
	withLogs(t, func(s *clitest.Swarm) {
		for flag, want := range map[string]string{"--no-task-ids": "\x1b[0m     | hello\n", "--raw": "\x1b[32mhello\x1b[0m\r\n"} {
			streams := iostreams.Streams{Width: func() int { return 80 }, Terminal: func() (int, bool) { return 80, true }}
			r := s.RunIn(s.Context(), streams, "service", "logs", flag, "web")
			if !strings.Contains(r.Out, want) || strings.Contains(r.Err, "\x1b[2J") != (flag == "--raw") {
				s.Errorf("%s: printed %q and %q, want %q", flag, r.Out, r.Err, want)
			}
		}
		streams := iostreams.Streams{Width: func() int { return 80 }, LookupEnv: func(name string) (string, bool) { return "1", name == "NO_COLOR" }}
		if r := s.RunIn(s.Context(), streams, "service", "logs", "web"); strings.Contains(r.Out, "\x1b") {
			s.Errorf("with NO_COLOR: printed %q", r.Out)
		}
	})
}

func TestServiceLogsContinueAtTheLastLine(t *testing.T) {
	t.Parallel()
	withLogs(t, func(s *clitest.Swarm) {
		full := strings.Repeat("x", 32<<10) // it ends the first message
		s.Print(s.RunningTask("web.10").ID, logLine(6, full))
		s.Print(s.RunningTask("web.1").ID, logLine(9, "again"))
		var answers atomic.Int32
		clitest.OnAnswer(s, func(m *controlv1.ReadServiceLogsResponse) error {
			if len(m.GetLines()) > 0 && answers.Add(1) == 2 {
				return rpc.Errorf(errdefs.ErrUnavailable, "the manager went away")
			}
			return nil
		})
		if got, want := s.Ctl("service logs --raw -n 5 web"), "\x1b[32mhello\x1b[0m\r\nlong\n"+full+"\nagain\n"; got != want {
			s.Errorf("got %q, want each line once", strings.ReplaceAll(got, full, "xxx"))
		}
		if asked := clitest.Requests[*controlv1.ReadServiceLogsRequest](s); len(asked) != 2 || asked[0].GetTail() != 5 {
			s.Errorf("requests %v, want one for the last 5 lines, and one for the rest", asked)
		}
	})
}

func TestServiceLogsReportMissingNodes(t *testing.T) {
	t.Parallel()
	withLogs(t, func(s *clitest.Swarm) {
		s.Ctl("service create --quiet --update-monitor 1ms --name db --constraint node.hostname==dev03 postgres")
		s.Silence(3)
		check(s.T, s.RunLine("service logs web db"), 4, "hello", "ctl: warning: the output of tasks on node dev03 is missing: node dev03 is down", "ctl: the output of some tasks is missing\n")
	})
}

func TestServiceLogsRefusesInvalidFlags(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"":                   "no service or task given",
		"-n some web":        `--tail "some": want a number of lines, or all`,
		"--since monday web": "--since monday: want a time",
		"--until @7 web":     "--until @7: want a time, not an index",
	} {
		check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, append([]string{"service", "logs"}, strings.Fields(line)...)...), 2, "", want)
	}
}
