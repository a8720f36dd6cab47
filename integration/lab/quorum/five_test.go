//go:build lab

package quorum

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

// TestFiveManagers tests five managers, each of which runs a task.
func TestFiveManagers(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, "", "m1", "m2", "m3", "m4", "m5")
	s.Must("m1", "ctl service create --quiet --name still --replicas 5 --replicas-max-per-node 1 alpine sleep 1000000")
	s.checkUndisturbed("still", s.changeRoles)
	s.checkUndisturbed("still", s.restartDaemons)
	s.checkUndisturbed("still", s.moveTwoManagers)
	s.loseTwoManagers()
	s.losePower("still", 5)
}

// changeRoles promotes and demotes managers in quick succession.
func (s *swarm) changeRoles() {
	s.Helper()
	began := time.Now()
	// Demote several at once, including the leader.
	s.runConcurrently("m2$ ctl node demote m4", "m3$ ctl node demote m5", "m3$ ctl node demote m1")
	s.Until("m2", "ctl info", " Managers: 2")
	s.runConcurrently("m2$ ctl node promote m4 m1", "m3$ ctl node promote m5")
	s.awaitManagers("m2")
	// Change the role of one node back and forth, from several clients at once.
	for range 3 {
		s.runConcurrently("m1$ ctl node promote --detach m4", "m2$ ctl node demote --detach m4", "m3$ ctl node promote --detach m4",
			"m2$ ctl node demote --detach m5 && ctl node promote --detach m5")
	}
	s.Must("m2", "ctl node promote m4 m5")
	s.awaitManagers("m4")
	s.Logf("== roles changed within %v", time.Since(began).Round(time.Millisecond))
}

// restartDaemons restarts every daemon under load, first in order and then with SIGKILL.
func (s *swarm) restartDaemons() {
	s.Helper()
	for _, how := range []struct {
		name string
		end  func(*lab.Host, context.Context) error
	}{{"stopped", (*lab.Host).StopDaemon}, {"killed", (*lab.Host).KillDaemon}} {
		began := time.Now()
		s.startWriters(s.names...)
		s.awaitWrites(10)
		for _, name := range s.names {
			if err := how.end(s.Hosts[name], s.Ctx); err != nil {
				s.Fatal(err)
			}
			if err := s.Hosts[name].StartDaemon(s.Ctx); err != nil {
				s.Fatal(err)
			}
			s.awaitManagers(name)
			s.awaitWrites(1)
			s.checkWrites(name)
		}
		s.stopWriters("every daemon " + how.name)
		s.Logf("== all daemons %s within %v", how.name, time.Since(began).Round(time.Millisecond))
	}
}

// loseTwoManagers cuts the power of two of five managers at once, including the leader. It then
// does the same to the leader and, as soon as one is elected, its successor.
func (s *swarm) loseTwoManagers() {
	s.Helper()
	first := s.leader("m1")
	second := s.others(first)[0]
	s.startWriters(s.others(first, second)...)
	s.awaitWrites(10)
	s.powerOff(first, second)
	s.awaitWrites(10)
	for _, lost := range []string{first, second} {
		s.Until(s.others(first, second)[0], "ctl explain "+lost, lost+": the other managers do not reach it\n")
	}
	s.bootAndAwait(first, second)
	s.awaitWrites(1)
	s.stopWriters(fmt.Sprintf("%s and %s lost power at once", first, second))

	first = s.leader("m1")
	rest := s.others(first)
	s.powerOff(first)
	s.Until(rest[0], `ctl node ls --format '{{.ManagerStatus}}'`, "Leader")
	second = s.leader(rest[0])
	rest = s.others(first, second)
	s.startWriters(rest...)
	s.awaitWrites(10)
	s.powerOff(second)
	s.awaitWrites(10)
	s.bootAndAwait(first, second)
	s.stopWriters(fmt.Sprintf("%s lost power, then its successor %s", first, second))
}

// losePower cuts the power of all hosts during writes. After the restart, every acknowledged
// write must be there, and everything must run again without a command.
func (s *swarm) losePower(service string, replicas int) {
	s.Helper()
	s.awaitTasks(s.names, service, replicas)
	s.startWriters(s.names...)
	s.awaitWrites(20)
	s.powerOff(s.names...)
	began := time.Now()
	s.boot(s.names...)
	s.Until(s.names[0], `ctl node ls --format '{{.ManagerStatus}}'`, "Leader")
	s.Logf("== power cut: a leader %v after the power returned", time.Since(began).Round(time.Millisecond))
	s.awaitManagers(s.names[0])
	s.Logf("== power cut: all managers after %v", time.Since(began).Round(time.Millisecond))
	s.awaitTasks(s.names, service, replicas)
	s.Logf("== power cut: %d tasks run after %v", replicas, time.Since(began).Round(time.Millisecond))
	s.stopWriters("all hosts lost power at once")
}
