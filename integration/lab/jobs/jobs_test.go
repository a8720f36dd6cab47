//go:build lab

package jobs

import (
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// A swarm is three managers that also run tasks.
type swarm struct{ *fixture.Stage }

// names are the hosts. The first one is the leader at the start.
var names = []string{"m1", "m2", "m3"}

func newSwarm(t *testing.T) *swarm {
	t.Helper()
	s := &swarm{fixture.NewSwarm(t, names...)}
	token := strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q manager"))
	for _, name := range names[1:] {
		s.Must(name, "ctl swarm join --token "+token+" m1:2377")
	}
	return s
}

func TestJobs(t *testing.T) {
	s := newSwarm(t)
	completions(s)
	failures(s)
	schedule(s)
}

// completions runs a job of 10 tasks, at most 2 at once, on all hosts, and runs it again.
func completions(s *swarm) {
	s.Must("m1", `ctl service create --name batch --mode replicated-job --replicas 10 --max-concurrent 2 alpine sh -c 'sleep 0.3'`,
		"job progress: 10 out of 10 complete", "job complete")
	s.Must("m1", `ctl service ls`, "replicated job", "0/2 (10/10 completed)")
	s.Must("m1", `test $(ctl service ps batch --format '{{.Node}}' | sort -u | wc -l) -ge 2`)
	s.Must("m1", `test $(ctl service ps batch --format '{{.CurrentState}}' | grep -c ^Complete) = 10`)
	s.Must("m1", `ctl service update -q --force batch && ctl service inspect batch --pretty`, "2:", "completed, started")
	s.Must("m1", `ctl service update -q --image alpine --replicas 1 batch && ctl service scale batch=2`, "batch scaled to 2", "job complete")
	s.MustExit("m1", `ctl service update --update-delay 1s batch`, 2, "its next run uses the new settings")
	s.Must("m1", `ctl service create -q --name each --mode global-job alpine true`)
	s.Must("m1", `ctl service ls --filter mode=global-job`, "(3/3 completed)")
	s.MustExit("m1", `ctl service scale each=2`, 1, "a global job has one task on each node")
	s.Must("m1", `ctl service rm batch each`)
}

// failures runs a job whose only task fails twice.
func failures(s *swarm) {
	s.MustExit("m1", `ctl service create --name broken --mode replicated-job --restart-delay 100ms --restart-max-attempts 1 alpine sh -c 'exit 7'`, 1,
		"run 1 of the job did not complete", "non-zero exit (7)")
	s.Must("m1", `test $(ctl service ps broken -q | wc -l) = 2`)
	s.Must("m1", `ctl explain broken`, "broken: run 1 failed: ", "non-zero exit (7)")
	s.Must("m1", `ctl events --since 1m --until 0s --filter service=broken`, "run-started", "run-failed")
	s.Must("m1", `ctl service rm broken`)
}

// schedule lets a job run every minute, and kills the leader a few seconds before a run.
func schedule(s *swarm) {
	const ahead = 8 * time.Second
	// Before the job exists, because the step can pass a full minute, which would start a run.
	s.stepClocks((time.Until(time.Now().Truncate(time.Minute).Add(2*time.Minute)) - ahead).Truncate(time.Second) % time.Minute)
	s.Must("m1", `ctl service create --name tick --schedule '* * * * *' --schedule-timezone Europe/Berlin alpine true`, "next run: ")
	if err := s.Hosts["m1"].KillDaemon(s.Ctx); err != nil {
		s.Fatal(err)
	}
	s.Until("m2", `ctl service inspect tick --format '{{range .JobStatus.Runs}}{{.Number}} {{.State}} late={{.Late}}{{end}}'`, "1 completed late=false")
	s.Must("m2", `test $(ctl service ps tick -q | wc -l) = 1`)
	s.Must("m2", `ctl service ps tick`, "RUN", "tick.1")
	s.Must("m2", `ctl service ps tick --format '{{.DesiredState}}'`, "Complete")
	s.Must("m2", `ctl service inspect tick --pretty`, "Next run:", "Europe/Berlin", "completed, started")
	s.Until("m2", `ctl explain m1`, "m1: it is down for ")
	s.Must("m2", `ctl service rm tick`)
}

// stepClocks steps the clocks of all managers, so that the test does not wait for the next minute.
func (s *swarm) stepClocks(d time.Duration) {
	s.Helper()
	var all errgroup.Group
	for _, h := range s.Hosts {
		all.Go(func() error { return h.StepClock(s.Ctx, d) })
	}
	if err := all.Wait(); err != nil {
		s.Fatal(err)
	}
}
