package cli_test

import (
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func logTask(name string, slot uint64, node string) *controlv1.LogTask {
	return &controlv1.LogTask{Id: clitest.ID(name), Service: clitest.ID("web"), ServiceName: "web", Slot: slot, Node: clitest.ID(node), NodeName: node}
}

func logLine(task string, at time.Duration, text string) *localv1.LogLine {
	return &localv1.LogLine{Task: clitest.ID(task), Time: clitest.Epoch.Add(at).UnixNano(), Text: []byte(text)}
}

// swarmWithLogs returns a swarm whose tasks one and ten have printed lines.
func swarmWithLogs() *clitest.Swarm {
	s := clitest.ThreeManagers()
	long, failed := logLine("ten", 3, "lo"), logLine("ten", 5, "fai\x1b[2Jled")
	long.Partial, failed.Stderr = true, true
	s.LogMessages = []*controlv1.ReadServiceLogsResponse{
		{}, {Tasks: []*controlv1.LogTask{logTask("one", 1, "dev01"), logTask("ten", 10, "dev02")}, Lines: []*localv1.LogLine{logLine("one", 1, "\x1b[32mhello\x1b[0m\r"), long}},
		{Lines: []*localv1.LogLine{logLine("ten", 4, "ng"), failed}},
	}
	s.LogMessages[1].Tasks[0].Attributes = "tag=web,tier=front"
	return s
}

func TestServiceLogsFormats(t *testing.T) {
	t.Parallel()
	one, ten := formatter.ShortID(clitest.ID("one")), formatter.ShortID(clitest.ID("ten"))
	for _, tt := range []struct{ flags, out, err string }{
		{"", "web.1." + one + "@dev01     | \x1b[32mhello\x1b[0m\r\nweb.10." + ten + "@dev02    | long\n", "web.10." + ten + "@dev02    | fai\x1b[2Jled\n"},
		{"--no-task-ids -t", "2026-03-01T12:00:00.000000001Z web.1@dev01     | \x1b[32mhello\x1b[0m\r\n2026-03-01T12:00:00.000000003Z web.10@dev02    | long\n",
			"2026-03-01T12:00:00.000000005Z web.10@dev02    | fai\x1b[2Jled\n"},
		{"--raw -t", "2026-03-01T12:00:00.000000001Z \x1b[32mhello\x1b[0m\r\n2026-03-01T12:00:00.000000003Z long\n", "2026-03-01T12:00:00.000000005Z fai\x1b[2Jled\n"},
		{"--raw --details", "node=" + formatter.ID(clitest.ID("dev01")) + ",service=" + formatter.ID(clitest.ID("web")) + ",task=" + formatter.ID(clitest.ID("one")) +
			",tag=web,tier=front,stream=stdout \x1b[32mhello", ""},
		{"--raw", "\x1b[32mhello\x1b[0m\r\nlong\n", "fai\x1b[2Jled\n"},
		{"--no-trunc --no-task-ids --no-resolve", formatter.ID(clitest.ID("web")) + ".1@" + formatter.ID(clitest.ID("dev01")), ""},
		{"--details --no-trunc", "." + formatter.ID(clitest.ID("one")) + "@dev01     | node=" + formatter.ID(clitest.ID("dev01")) + ",service=" + formatter.ID(clitest.ID("web")) +
			",task=" + formatter.ID(clitest.ID("one")) + ",tag=web,tier=front,stream=stdout \x1b", "stream=stderr fai"},
	} {
		r := clitest.Run(t, swarmWithLogs(), append(strings.Fields("service logs "+tt.flags), "web")...)
		if r.Code != 0 || !strings.Contains(r.Out, tt.out) || !strings.Contains(r.Err, tt.err) {
			t.Errorf("%s: exit %d\n%q\nand\n%q; want\n%q\nand\n%q", tt.flags, r.Code, r.Out, r.Err, tt.out, tt.err)
		}
	}
}

func TestServiceLogsCannotControlATerminal(t *testing.T) {
	t.Parallel()
	for flag, want := range map[string]string{"--no-task-ids": "\x1b[0m     | hello\n", "--raw": "\x1b[32mhello\x1b[0m\r\n"} {
		streams := iostreams.Streams{Width: func() int { return 80 }, Terminal: func() (int, bool) { return 80, true }}
		r := clitest.RunIn(t, t.Context(), swarmWithLogs(), streams, "service", "logs", flag, "web")
		if !strings.Contains(r.Out, want) || strings.Contains(r.Err, "\x1b[2J") != (flag == "--raw") {
			t.Errorf("%s: printed %q and %q, want %q", flag, r.Out, r.Err, want)
		}
	}
	streams := iostreams.Streams{Width: func() int { return 80 }, LookupEnv: func(name string) (string, bool) { return "1", name == "NO_COLOR" }}
	if r := clitest.RunIn(t, t.Context(), swarmWithLogs(), streams, "service", "logs", "web"); strings.Contains(r.Out, "\x1b") {
		t.Errorf("with NO_COLOR: printed %q", r.Out)
	}
}

func TestServiceLogsContinueAtTheLastLine(t *testing.T) {
	t.Parallel()
	s := swarmWithLogs()
	s.LogMessages = append(s.LogMessages, nil, &controlv1.ReadServiceLogsResponse{Lines: []*localv1.LogLine{logLine("one", 9, "again")}})
	s.Fail["ReadServiceLogs"] = []error{rpc.Errorf(errdefs.ErrUnavailable, "the manager went away")}
	r := clitest.Run(t, s, "service", "logs", "--raw", "-n", "5", "web")
	if r.Code != 0 || !strings.HasSuffix(r.Out, "long\nagain\n") || len(s.LogRequests) != 2 {
		t.Fatalf("exit %d: %q %q, %d requests", r.Code, r.Out, r.Err, len(s.LogRequests))
	}
	after := map[string]int64{}
	for _, p := range s.LogRequests[1].GetPositions() {
		after[string(p.GetTask())] = p.GetAfter() - clitest.Epoch.UnixNano()
	}
	if s.LogRequests[0].GetTail() != 5 || after[string(clitest.ID("one"))] != 1 || after[string(clitest.ID("ten"))] != 5 {
		t.Errorf("requests %v, want the last 5 lines and then those after the last ones", s.LogRequests)
	}
}

func TestServiceLogsReportMissingNodes(t *testing.T) {
	t.Parallel()
	s := swarmWithLogs()
	s.LogMessages = append(s.LogMessages, &controlv1.ReadServiceLogsResponse{Warnings: []string{"node dev03 is down"}})
	check(t, clitest.Run(t, s, "service", "logs", "web"), 4, "hello", "ctl: warning: node dev03 is down\n", "ctl: the output of some tasks is missing\n")
}

func TestServiceLogsRefusesInvalidFlags(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"":                   "no service or task given",
		"-n some web":        `--tail "some": want a number of lines, or all`,
		"--since monday web": "--since monday: want a time",
		"--until @7 web":     "--until @7: want a time, not an index",
	} {
		s := swarmWithLogs()
		check(t, clitest.Run(t, s, append([]string{"service", "logs"}, strings.Fields(line)...)...), 2, "", want)
		if len(s.LogRequests) != 0 {
			t.Errorf("%s: sent a request", line)
		}
	}
}
