//go:build lab

package upgrade

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/testenv"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestAnOlderSwarmWaitsUnchangedForOneCommand installs today's program over a swarm below the floor, goes back, installs it again
// and raises the level. The manager m1 misses writes each time, and the worker w2 keeps the released version beyond the rise,
// and goes back to it once more after its upgrade.
func TestAnOlderSwarmWaitsUnchangedForOneCommand(t *testing.T) {
	t.Parallel()
	forEach(t, olderReleases, func(t *testing.T, r release) { takeDirectRoute(newSwarm(t, r, 3)) })
}

func TestAnOlderSwarmWithAWitnessTakesTheDirectRoute(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	s := newSwarm(t, olderReleases[0], 2)
	s.mustRun(s.member("m1"), "ctl node promote --witness w1")
	takeDirectRoute(s)
}

func takeDirectRoute(s *swarm) {
	s.Helper()
	containers := s.containers()
	s.startWriter()
	s.checkWrites("released")

	s.leaveBehind("m1")
	s.withoutWriter(func() {
		s.replace(newVersion, "m2")
		s.checkWaiting("m1")
		s.replace(oldVersion, "m2")
		s.install(oldVersion, "m1")
	})
	s.checkWrites("back")
	s.checkContainers(containers)

	s.leaveBehind("m1")
	s.withoutWriter(func() {
		for _, m := range s.Members {
			if m.Name() != "m1" && m.Name() != "w2" {
				s.replace(newVersion, m.Name())
			}
		}
		s.checkWaiting("m2")
		s.awaitOutput("m1", raiseLevel, "The swarm is at feature level 6.")
	})
	s.checkWrites("at-the-floor")
	s.checkOlderWorker("w2")
	s.checkContainers(containers)

	s.install(newVersion, "w2")
	s.withoutWriter(func() { s.replace(oldVersion, "w2") })
	s.checkOlderWorker("w2")
	s.checkContainers(containers)

	s.install(newVersion, "w2")
	s.awaitOutput("m1", raiseLevel, "feature level 7")
	s.checkWrites("at-the-latest-level")
	s.checkContainers(containers)
	s.checkDeployment("upgraded")
	if s.from.hasNetworks() {
		s.checkNetworks()
	} else {
		s.checkDefaultNetwork()
	}
}

// leaveBehind upgrades one manager. The others must continue the swarm, and it must not start a second one from its older state.
func (s *swarm) leaveBehind(host string) {
	s.Helper()
	s.withoutWriter(func() { s.replace(newVersion, host) })
	s.awaitOutput(host, "ctl info", s.waitingText())
	s.awaitWrites()
	s.awaitOutput("m2", "ctl node ls --filter name="+host+" --format '{{.Status}}'", "Ready")
	if r, err := s.member(host).Shell(s.Context(), "ctl swarm init --force-new-cluster"); err != nil || !strings.Contains(r.Stderr, "the swarm has a leader") {
		s.Fatalf("a new cluster beside the released managers: got %+v and %v, want a refusal", r, err)
	}
}

func (s *swarm) waitingText() string {
	return fmt.Sprintf("this swarm is at feature level %d", s.from.level)
}

// checkWaiting checks that a manager refuses a change with the next step, and still answers reads and makes a backup.
func (s *swarm) checkWaiting(host string) {
	s.Helper()
	s.awaitOutput(host, "ctl service ls", "spread")
	for _, change := range []string{"ctl service scale --detach spread=1", "ctl node update --label-add a=b w1"} {
		s.awaitOutput(host, change, s.waitingText(), "ctl install --previous", raiseLevel)
	}
	s.awaitOutput(host, "ctl explain", "The feature level of the swarm is too low")
	s.awaitOutput(host, "ctl exec spread.1 true", raiseLevel)
	s.awaitOutput(host, "ctl service logs spread.1", "the managers serve no node while the swarm is at feature level")
	s.mustRun(s.member(host), "umask 077; echo a-long-enough-passphrase >/tmp/passphrase && ctl swarm backup --passphrase-file /tmp/passphrase /tmp/swarm.backup")
}

// checkOlderWorker waits for three leases, in which a worker below the floor must not become Down.
func (s *swarm) checkOlderWorker(host string) {
	s.Helper()
	began := time.Now()
	s.awaitOutput("m1", "ctl explain "+host, "the managers refuse its version "+s.from.version)
	s.awaitOutput(host, "ctl info", "install the managers' version on this host")
	s.must(cluster.Until(s.Context(), waitLimit, func(ctx context.Context) error {
		nodes, err := s.member("m1").Nodes(ctx)
		if nodes[host].GetNode().GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN {
			s.Fatalf("%s is down, so its tasks run twice", host)
		}
		if err == nil && time.Since(began) < 3*clusterspec.Lease(nil) {
			err = fmt.Errorf("%s has been watched for only %v", host, time.Since(began))
		}
		return err
	}))
}

// awaitOutput repeats a command until its output has all the texts. The command may fail.
func (s *swarm) awaitOutput(host, line string, texts ...string) {
	s.Helper()
	s.must(cluster.Until(s.Context(), waitLimit, func(ctx context.Context) error {
		r, err := s.member(host).Shell(ctx, line)
		for _, want := range texts {
			if err == nil && !strings.Contains(r.Stdout+r.Stderr, want) {
				err = fmt.Errorf("%s: %s: want %q, got %s%s", host, line, want, r.Stdout, r.Stderr)
			}
		}
		return err
	}))
}
