package cli_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/id"
)

func TestStatsPrintsTheUsageBetweenTwoMessages(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("service create --quiet --update-monitor 1ms --name web --constraint node.hostname==dev02 nginx")
		s.Ctl("service create --quiet --update-monitor 1ms --name db --constraint node.hostname==dev03 postgres")
		s.Silence(3)
		s.Containers.Usage = func(id.ID) exec.Usage {
			cpu := time.Minute + time.Since(clitest.Epoch)*3/2
			return exec.Usage{CPU: cpu, Memory: 64 << 20, MemoryLimit: 256 << 20, Received: 1500, Sent: 20, Read: 3e6, Processes: 3}
		}
		r := s.RunArgs("stats", "--no-stream", "--format", "table {{.Name}}\t{{.Node}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.NetIO}}\t{{.BlockIO}}\t{{.PIDs}}")
		want := "NAME      NODE      CPU %     MEM USAGE / LIMIT   MEM %     NET I/O        BLOCK I/O   PIDS\n" +
			"db.1      dev03     --        -- / --             --        -- / --        -- / --     --\n" +
			"web.1     dev02     150.00%   64MiB / 256MiB      25.00%    1.5kB / 20B    3MB / 0B    3\n"
		if r.Code != 4 || strings.Join(strings.Fields(r.Out), " ") != strings.Join(strings.Fields(want), " ") {
			s.Errorf("exit code %d, output\n%swant 4 and\n%s", r.Code, r.Out, want)
		}
		check(s.T, r, 4, "", "ctl: warning: no values of dev03: node dev03 is down", "stats: 1 node did not answer")
	})
}

func TestTopPrintsTheColumnsOfPs(t *testing.T) {
	t.Parallel()
	withWebTask(t, func(s *clitest.Swarm) {
		s.Containers.Processes = []exec.ProcessInfo{
			{PID: 70, Parent: 7, UID: 33, StartedAt: time.Now().Add(-100 * time.Second), CPU: 75 * time.Second, Command: "nginx: \x1b[2Jworker"},
			{PID: 71, Parent: 70, StartedAt: time.Now(), Terminal: "pts/0", Command: "sh"},
		}
		r := s.RunArgs("top", "web.1", "--format", "{{.UID}} {{.PID}} {{.PPID}} {{.C}} {{.TTY}} {{.Time}} {{.CMD}}")
		if want := "33 70 7 75 ? 00:01:15 nginx: ?[2Jworker\n0 71 70 0 pts/0 00:00:00 sh\n"; r.Code != 0 || r.Out != want {
			s.Errorf("exit code %d, output %q, want %q; %s", r.Code, r.Out, want, r.Err)
		}
		check(s.T, s.RunArgs("top", "web.1", "aux"), 2, "", "want one task, got 2 arguments")
	})
}
