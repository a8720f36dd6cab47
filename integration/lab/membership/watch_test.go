//go:build lab

package membership

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/testenv"
)

// killDaemon kills a host's daemon with SIGKILL.
func (s *swarm) killDaemon(host string) {
	s.Helper()
	if err := s.Hosts[host].KillDaemon(s.Ctx); err != nil {
		s.Fatal(err)
	}
}

// newManagers creates a swarm in which all named hosts are voting managers.
func newManagers(t *testing.T, names ...string) *swarm {
	t.Helper()
	s := newSwarm(t, names...)
	for _, host := range names[1:] {
		s.join(host, "manager", "m1")
	}
	for _, host := range names {
		s.Until("m1", row(host), "Ready")
	}
	return s
}

// background runs a command on a host without waiting for it. It saves the output and the
// exit code in files with the given name.
func (s *swarm) background(host, name, line string) {
	s.Helper()
	s.Must(host, "(("+line+") >/tmp/"+name+".out 2>&1; echo exit $? >/tmp/"+name+".end) </dev/null >/dev/null 2>&1 &")
}

// TestWaitAndEventsSurviveManagerLoss restarts the daemon that serves a waiting
// command and a reader of events, and then kills the leader. The command must complete,
// and the reader must get every event once.
func TestWaitAndEventsSurviveManagerLoss(t *testing.T) {
	s := newManagers(t, "m1", "m2", "m3")
	s.background("m2", "events", "ctl events --since @0 --timeout 2m --format json --filter type=service --filter type=node")
	s.background("m2", "wait", "ctl service create --name slow --constraint node.labels.disk==ssd alpine sleep 1000000")
	s.Until("m1", "ctl service ps slow --no-trunc", "no suitable node among 3 (3 do not satisfy node.labels.disk==ssd)")
	s.Must("m1", "ctl explain slow", "slow.1: no suitable node among 3 (3 do not satisfy node.labels.disk==ssd)\n")
	s.Until("m2", "cat /tmp/events.out", `"Action":"create"`) // the reader has started
	s.restartDaemon("m2")                                     // the daemon that serves the clients
	s.killDaemon("m1")                                        // the leader
	s.Until("m2", "ctl node ls", "Leader")
	s.Until("m3", "ctl node update --label-add disk=ssd m3 && echo labelled", "labelled")
	s.Until("m2", "cat /tmp/wait.end", "exit 0")
	s.Must("m2", "cat /tmp/wait.out", "verify: Service converged")
	s.Until("m2", "cat /tmp/events.out", `"Action":"leader"`)
	s.Until("m2", "cat /tmp/events.out", `"label.disk.new":"ssd"`)
	seen := map[string]bool{}
	for line := range strings.Lines(s.Must("m2", "cat /tmp/events.out")) {
		if seen[line] {
			t.Errorf("event received twice: %s", line)
		}
		seen[line] = true
	}
	whole := s.Must("m2", "ctl events --since @0 --until 0s --format json --filter type=service --filter type=node")
	for line := range strings.Lines(whole) {
		if !seen[line] && !strings.Contains(line, `"reset"`) {
			t.Errorf("event missing in the output of the reader: %s", line)
		}
	}
	s.killDaemon("m2")
	s.startDaemon("m2")
	s.startDaemon("m1")
}

// TestLostQuorumIsReported tests three and five managers. Commands must fail with the names of the unreachable managers,
// and must not wait for their timeout, which outlasts the test. With --stale they must show the last known state.
// Package virtualtime limits the time of the refusal.
func TestLostQuorumIsReported(t *testing.T) {
	for _, names := range [][]string{{"m1", "m2", "m3"}, {"m1", "m2", "m3", "m4", "m5"}} {
		s := newManagers(t, names...)
		gone := names[len(names)/2:]
		for _, host := range gone {
			s.killDaemon(host)
		}
		s.Until("m1", "ctl info", "Quorum Contact: false")
		for _, line := range []string{"ctl node ls --timeout 1h", "ctl service create --timeout 1h --detach alpine true", "ctl events --timeout 1h"} {
			begin := time.Now()
			s.MustExit("m1", line, 1, append([]string{"The swarm does not have a leader", "unreachable managers:"}, gone...)...)
			t.Logf("%s has failed after %v", line, time.Since(begin))
		}
		s.Must("m1", "ctl node ls --stale", append([]string{"stale"}, names...)...)
		s.Must("m1", "ctl info", append([]string{"Unreachable Managers:"}, gone...)...)
		s.Must("m1", "ctl explain m1", append([]string{"the swarm has no leader, because too few managers respond\n"}, gone...)...)
		for _, host := range gone {
			s.startDaemon(host)
		}
		s.Until("m1", "ctl node ls", "Leader")
		s.Until("m1", "ctl events --since 5m --until 0s", "node leader")
	}
}

// TestStatesAndReasonsDuringFailures runs an operator's commands during failures and checks the
// states and reasons that they show.
func TestStatesAndReasonsDuringFailures(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, "m1", "w1", "w2", "w3")
	for _, host := range []string{"w1", "w2", "w3"} {
		s.join(host, "worker", "m1")
		s.Until("m1", row(host), "Ready")
	}
	s.Must("m1", "ctl node update --label-add disk=ssd w3")
	s.Must("m1", "ctl service create --name all --mode global alpine sleep 1000000", "converged")
	s.Must("m1", "ctl node update --availability drain w1")
	s.Must("m1", "ctl node update --availability pause m1")
	s.killDaemon("w2")
	s.Until("m1", row("w2"), "Unknown Active")
	s.Must("m1", "ctl node inspect --pretty w2", "Unknown", "session broken", "Unreachable since")
	s.Must("m1", "ctl explain w1", "w1: it gets no tasks, because it is drained\n", "next: ctl node update --availability active w1\n")
	s.Must("m1", "ctl explain m1", "m1: it gets no new tasks, because it is paused\n", "next: ctl node update --availability active m1\n")
	s.Must("m1", "ctl explain w2", "w2: no contact for ", "if it does not return, the managers replace its tasks in ")
	s.Must("m1", "ctl service create --detach --name one --constraint node.labels.disk==hdd alpine sleep 1000000")
	s.Until("m1", "ctl service ps one --no-trunc", "no suitable node among 4 (1 is not connected, 1 is paused, 1 is drained, 1 does not satisfy node.labels.disk==hdd)")
	s.Until("m1", row("w2"), "Down Active")
	s.Must("m1", "ctl node inspect w2", `"State": "down"`, `"LostSince"`)
	s.Until("m1", "ctl service ps one --no-trunc", "(1 is down, 1 is paused")
	s.Must("m1", "ctl node ps w2 --no-trunc", "Unknown")
	s.Must("m1", "ctl explain w2", "w2: it is down for ", "no heartbeat for ")
	s.Must("m1", "ctl service create --detach --name big --reserve-memory 4000GiB alpine sleep 1000000")
	s.Until("m1", "ctl service ps big --no-trunc", "1 has less than 3.906TiB of memory free")
	s.Must("m1", "ctl explain big", "big.1: no suitable node among 4 (", "  w3 has less than 3.906TiB of memory free\n")
	s.Must("m1", "ctl service create --detach --name max --replicas 2 --replicas-max-per-node 1 alpine sleep 1000000")
	s.Until("m1", "ctl service ps max --no-trunc", "1 has the maximum of 1 replica")
	s.Must("m1", "ctl explain max", ": no suitable node among 4 (", "  w3 has the maximum of 1 replica\n")
	s.Must("m1", "ctl node rm w2", "w2")
	s.Until("m1", "ctl service ps one --no-trunc", "no suitable node among 3")
	s.Must("m1", "ctl events --since 10m --until 0s", "node unknown", "node down", "session broken",
		"availability.new=drain", "task pending", "node remove", "service create")
	s.Must("m1", "ctl events --since 10m --until 0s --filter node=w2 --filter event=down --format '{{.Actor.Attributes.name}} {{.Reason}}'", "w2 no heartbeat for ")
}
