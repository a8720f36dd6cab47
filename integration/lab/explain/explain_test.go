//go:build lab

package explain

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

func TestExplainAndBalance(t *testing.T) {
	s := fixture.NewSwarm(t, "m1", "w1", "w2")
	token := strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))
	for _, name := range []string{"w1", "w2"} {
		s.Must(name, "ctl swarm join --token "+token+" m1:2377")
	}
	faults(s)
	brokenNetwork(s)
	returnedHost(s)
}

// faults makes faults and looks for them in the first line of the explanation.
func faults(s *fixture.Stage) {
	for service, want := range map[string]string{
		"--constraint node.labels.zone==a alpine sleep 1d": ".1: no suitable node among 3 (3 do not satisfy node.labels.zone==a)",
		"--restart-delay 1h alpine sh -c 'exit 3'":         ".1: task: non-zero exit (3)",
		"--no-resolve-image --restart-delay 1h alpine:no":  ".1: no such image alpine:no",
	} {
		s.Must("m1", "ctl service create -q -d --name faulty "+service)
		s.Until("m1", "ctl explain faulty | head -1", "faulty"+want)
		s.Must("m1", "ctl explain faulty.1", "next: ctl ")
		s.Must("m1", "ctl service rm faulty")
		s.Until("m1", "ctl service ls -q", "")
	}
}

// brokenNetwork cuts the connection between two workers, which the manager still reaches.
func brokenNetwork(s *fixture.Stage) {
	s.Patience = time.Minute // the leader needs about 20 s for its verdict
	s.Must("m1", "ctl network create shop && ctl service create -q --update-monitor 1s --stop-grace-period 1s --name web --network shop --replicas 2 "+
		"--replicas-max-per-node 1 --constraint node.role==worker alpine sleep 1d")
	s.Until("m1", "ctl explain web", "service web: no fault found")
	if err := s.Lab.Partition(s.Ctx, s.Hosts["w1"], s.Hosts["w2"], lab.Both); err != nil {
		s.Fatal(err)
	}
	s.Until("m1", "ctl explain web", "it runs, but cannot exchange packets with node w2")
	s.Must("m1", "ctl explain w2", "w2: it cannot exchange packets with w1", "next: ctl network check\n")
	s.MustExit("m1", "ctl network check", 1, "w1: it cannot exchange packets with w2")
	if err := s.Lab.Heal(s.Ctx); err != nil {
		s.Fatal(err)
	}
	s.Until("m1", "ctl explain web", "service web: no fault found")
	s.Must("m1", "ctl service rm web")
	s.Until("m1", "ctl service ls -q", "")
	s.Must("m1", "ctl network rm shop")
}

// returnedHost starts three tasks while a host is off. When it is back, one of them moves there.
func returnedHost(s *fixture.Stage) {
	const running = "ctl service ps --no-trunc --filter desired-state=running ping"
	h := s.Hosts["w2"]
	if err := h.Kill(); err != nil {
		s.Fatal(err)
	}
	s.Until("m1", "ctl explain w2 | head -1", "w2: it is down for ")
	s.Must("m1", "ctl service create -q --update-monitor 1s --name ping --replicas 3 alpine sleep 1d")
	if err := errors.Join(h.Boot(s.Ctx), h.StartDaemon(s.Ctx)); err != nil {
		s.Fatal(err)
	}
	s.Until("m1", "ctl explain w2", "w2: it has no tasks, because those that run stay where they are\n  next: ctl service balance --dry-run\n")

	before := strings.Fields(s.Must("m1", running+" -q"))
	s.Must("m1", "ctl service balance --dry-run", "1 of 3 tasks would restart")
	s.Must("m1", "ctl service balance", "ping", "Service converged")
	after := s.Must("m1", running+" -q")
	kept := 0
	for _, id := range before {
		if strings.Contains(after, id) {
			kept++
		}
	}
	if kept != 2 {
		s.Errorf("%d of 3 tasks still run, want 2", kept)
	}
	s.Must("m1", "test $("+running+" --format '{{.Node}}' | sort -u | wc -l) = 3")
	s.Must("m1", "ctl service balance", "no task has a better place on another node")
	s.Must("m1", "ctl explain ping", "service ping: no fault found")
	s.Must("m1", "ctl explain w2", "node w2: no fault found")
	s.Must("m1", "ctl explain $("+running+" -q | head -n 1 | cut -c 1-8)", "ping.")
	s.MustExit("m1", "ctl explain pign", 1, `no service, task or node "pign" found`, `"ctl service ls" and "ctl node ls" list them`)
}
