//go:build lab

package quorum

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/wait"
)

// TestThreeManagers tests three managers that take a snapshot every hundred entries, so
// that a manager that misses a few writes needs a snapshot.
func TestThreeManagers(t *testing.T) {
	s := newSwarm(t, "--snapshot-interval 100", "m1", "m2", "m3")
	s.Must("m1", "ctl service create --quiet --name still --replicas 3 alpine sleep 1000000")
	s.fillState()
	s.Must("m1", "ctl swarm update --lease 1m") // a daemon stays off for a number of writes, however long they take
	s.checkUndisturbed("still", s.missWrites)
	s.Must("m1", "ctl swarm update --lease 10s")
	s.checkUndisturbed("still", s.moveEachManager)
	s.pauseLeader("still")
	s.loseEachManager()
	s.losePower("still", 3)
}

// fillState makes the state several megabytes large, so that sending a snapshot takes time.
func (s *swarm) fillState() {
	s.Helper()
	s.Must("m1", `long=$(busybox head -c 100000 /dev/zero | busybox tr '\0' x)
		for n in 1 2 3 4; do ctl service create --quiet --detach --replicas 0 --name large$n $(for i in 1 2 3 4 5 6; do echo --label l$i=$long; done) alpine true || exit 1; done`)
}

// loseEachManager cuts the power of each manager in turn, the leader first.
func (s *swarm) loseEachManager() {
	s.Helper()
	first := s.leader("m1")
	for _, name := range append([]string{first}, s.others(first)...) {
		s.startWriters(s.others(name)...)
		s.awaitWrites(5)
		s.powerOff(name)
		s.awaitWrites(5)
		s.Until(s.others(name)[0], "ctl explain "+name, name+": the other managers do not reach it\n")
		s.bootAndAwait(name)
		s.stopWriters(name + " lost power")
	}
}

// receivedSnapshots counts the snapshots that a host's daemons have received from a leader.
func (s *swarm) receivedSnapshots(host string) int {
	s.Helper()
	text, err := os.ReadFile(s.Hosts[host].DaemonLog())
	if err != nil {
		s.Fatal(err)
	}
	return strings.Count(string(text), "snapshot from the leader installed")
}

// missWrites lets a follower miss more entries than the log keeps. The follower must catch up
// by a snapshot while writes continue: over a good connection, over one that loses
// packets, and after it was killed during the transfer.
func (s *swarm) missWrites() {
	s.Helper()
	lead := s.leader("m1")
	late := s.others(lead)[0]
	s.startWriters(s.others(late)...)
	for _, how := range []string{"a good link", "a link that loses one packet in fifty", "a kill during the transfer"} {
		s.awaitWrites(1)
		before, began := s.receivedSnapshots(late), time.Now()
		if err := s.Hosts[late].KillDaemon(s.Ctx); err != nil {
			s.Fatal(err)
		}
		s.awaitWrites(130) // by each of two writers
		missed := time.Since(began)
		began = time.Now()
		if how == "a link that loses one packet in fifty" {
			if err := s.Lab.Loss(s.Ctx, s.Hosts[lead], s.Hosts[late], lab.Both, 2); err != nil {
				s.Fatal(err)
			}
		}
		if err := s.Hosts[late].StartDaemon(s.Ctx); err != nil {
			s.Fatal(err)
		}
		if how == "a kill during the transfer" {
			s.awaitPartialSnapshot(late)
			if err := cmp.Or(s.Hosts[late].KillDaemon(s.Ctx), s.Hosts[late].StartDaemon(s.Ctx)); err != nil {
				s.Fatal(err)
			}
		}
		s.awaitManagers(late)
		if err := s.Lab.Heal(s.Ctx); err != nil { // a read may fail while packets are lost
			s.Fatal(err)
		}
		s.checkWrites(late)
		n := s.receivedSnapshots(late) - before
		s.Logf("== %s missed writes for %v and was back within %v by %d snapshots, by way of %s", late,
			missed.Round(time.Millisecond), time.Since(began).Round(time.Millisecond), n, how)
		if n == 0 {
			s.Errorf("%s received no snapshot, want one", late)
		}
	}
	s.stopWriters("a follower falls behind")
}

// awaitPartialSnapshot waits until a host has received part of a snapshot.
func (s *swarm) awaitPartialSnapshot(host string) {
	s.Helper()
	ctx, stop := context.WithTimeout(s.Ctx, waitLimit)
	defer stop()
	for {
		parts, err := filepath.Glob(filepath.Join(s.Hosts[host].Dir(), "state/raft/snap/*.new"))
		if err != nil {
			s.Fatal(err)
		}
		for _, part := range parts {
			if info, err := os.Stat(part); err == nil && info.Size() > 0 {
				s.Logf("== %s is killed with %d bytes of a snapshot", host, info.Size())
				return
			}
		}
		if !wait.Sleep(ctx, time.Millisecond) {
			s.Fatalf("%s received no part of a snapshot", host)
		}
	}
}

// pauseLeader pauses the leader's host for longer than a lease. Its task must be
// replaced once. After the pause, the old leader must step down without declaring nodes
// lost, and each of its pending writes must have one outcome.
func (s *swarm) pauseLeader(service string) {
	s.Helper()
	lead := s.leader("m1")
	rest := s.others(lead)
	tasks, containers := strings.Fields(s.tasks(service)), s.containers()
	s.startWriters(s.names...)
	s.awaitWrites(5)
	if err := s.Hosts[lead].Pause(); err != nil {
		s.Fatal(err)
	}
	s.awaitWrites(5, lead)
	s.Until(rest[0], `ctl node ls --format '{{.Hostname}} {{.Status}}' | grep -v Ready`, lead+" Down")
	s.Must(rest[0], "ctl explain "+lead, lead+": it is down for ")
	s.awaitTasks(rest, service, len(s.names))
	if err := s.Hosts[lead].Resume(); err != nil {
		s.Fatal(err)
	}
	s.awaitWrites(5)
	s.awaitManagers(lead)
	s.Until(lead, "busybox pidof sleep", "")
	if now := s.leader(rest[0]); now == lead {
		s.Errorf("%s leads again after its pause, want another leader", lead)
	}
	s.stopWriters("the leader paused")
	s.awaitTasks(rest, service, len(s.names))
	if now := strings.Fields(s.tasks(service)); len(now) != len(tasks)+1 {
		s.Errorf("tasks %v, were %v; want one more", now, tasks)
	}
	for name, now := range s.containers() {
		if name != lead && !strings.Contains(now, strings.TrimSpace(containers[name])) {
			s.Errorf("containers of %s are processes %q, want %q", name, now, containers[name])
		}
	}
}

// moveEachManager moves the managers one after another, while the others receive writes.
func (s *swarm) moveEachManager() {
	s.Helper()
	for _, name := range s.names {
		s.startWriters(s.others(name)...)
		s.awaitWrites(5)
		s.move(name)
		s.awaitWrites(5)
		s.stopWriters(name + " moved")
	}
}
