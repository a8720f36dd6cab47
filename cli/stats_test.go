package cli_test

import (
	"strings"
	"testing"
	"time"

	clitest "github.com/skep-project/skep/cli/faketest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestStatsPrintsTheUsageBetweenTwoMessages(t *testing.T) {
	t.Parallel()
	web, db := clitest.ID("web.1"), clitest.ID("db.1")
	s := clitest.ThreeManagers()
	s.Usage = []*controlv1.WatchStatsResponse{
		{Targets: &controlv1.StatsTargets{Tasks: []*controlv1.StatsTarget{{Task: web, Name: "web.1", Node: "dev02"}, {Task: db, Name: "db.1", Node: "dev04"}}}},
		{Tasks: []*controlv1.TaskUsage{{Task: web, At: 1e9, Cpu: 5e9}}},
		{Tasks: []*controlv1.TaskUsage{{Task: web, At: 3e9, Cpu: 8e9, Memory: 64 << 20, MemoryLimit: 256 << 20, Received: 1500, Sent: 20, Read: 3e6, Processes: 3}}},
		{Targets: &controlv1.StatsTargets{
			Tasks:    []*controlv1.StatsTarget{{Task: web, Name: "web.1", Node: "dev02"}, {Task: db, Name: "db.1", Node: "dev04"}},
			Failures: map[string]string{"dev04": "node dev04 is down"},
		}},
	}
	r := clitest.Run(t, s, "stats", "--no-stream", "--format", "table {{.Name}}\t{{.Node}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.NetIO}}\t{{.BlockIO}}\t{{.PIDs}}")
	want := "NAME      NODE      CPU %     MEM USAGE / LIMIT   MEM %     NET I/O        BLOCK I/O   PIDS\n" +
		"db.1      dev04     --        -- / --             --        -- / --        -- / --     --\n" +
		"web.1     dev02     150.00%   64MiB / 256MiB      25.00%    1.5kB / 20B    3MB / 0B    3\n"
	if r.Code != 4 || strings.Join(strings.Fields(r.Out), " ") != strings.Join(strings.Fields(want), " ") {
		t.Errorf("exit code %d, output\n%swant 4 and\n%s", r.Code, r.Out, want)
	}
	check(t, r, 4, "", "ctl: warning: no values of dev04: node dev04 is down", "stats: 1 node did not answer")
}

func TestTopPrintsTheColumnsOfPs(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Processes = []*controlv1.ProcessInfo{
		{Pid: 70, Parent: 7, Uid: 33, StartedAt: clitest.Epoch.Add(-100 * time.Second).UnixNano(), Cpu: uint64(75 * time.Second), Command: "nginx: \x1b[2Jworker"},
		{Pid: 71, Parent: 70, StartedAt: clitest.Epoch.UnixNano(), Terminal: "pts/0", Command: "sh"},
	}
	r := clitest.Run(t, s, "top", "web.1", "--format", "{{.UID}} {{.PID}} {{.PPID}} {{.C}} {{.TTY}} {{.Time}} {{.CMD}}")
	if want := "33 70 7 75 ? 00:01:15 nginx: ?[2Jworker\n0 71 70 0 pts/0 00:00:00 sh\n"; r.Code != 0 || r.Out != want {
		t.Errorf("exit code %d, output %q, want %q; %s", r.Code, r.Out, want, r.Err)
	}
	check(t, clitest.Run(t, s, "top", "web.1", "aux"), 2, "", "want one task, got 2 arguments")
}
