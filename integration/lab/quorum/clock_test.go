//go:build lab

package quorum

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/internal/testenv"
)

// TestClocks tests a swarm whose hosts have different times.
func TestClocks(t *testing.T) {
	testenv.Long(t)
	s := &swarm{Stage: fixture.NewHosts(t, "m1", "m2", "m3", "w1"), names: []string{"m1", "m2", "m3"}}
	s.Must("m1", "ctl swarm init --default-network host")
	for host, role := range map[string]string{"m2": "manager", "m3": "manager", "w1": "worker"} {
		s.Must(host, "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q "+role))+" m1:2377")
	}
	s.awaitManagers("m1")
	s.Must("m1", "ctl service create --quiet --name still --replicas 4 --replicas-max-per-node 1 alpine sleep 1000000")
	s.checkUndisturbed("still", func() {
		s.stepLeaderClock(time.Hour)
		s.checkRestartDelays("ahead")
		s.stepLeaderClock(-time.Hour)
		s.checkRestartDelays("behind")
		s.stepFollowerClock(24 * time.Hour)
		s.stepFollowerClock(-30 * time.Minute)
		s.setFollowerClockBack()
		s.stepWorkerClock()
	})
	s.checkConnections()
	s.stepWorkerClockPastExpiry()
}

// checkConnections checks that no connection was lost. Timeouts use the monotonic clock, which
// setting the time of day does not change.
func (s *swarm) checkConnections() {
	s.Helper()
	for name, h := range s.Hosts {
		for line := range strings.Lines(h.LogTail(1 << 20)) {
			if strings.Contains(line, "keepalive") || strings.Contains(line, "connection timed out") {
				s.Errorf("%s lost a connection to a peer: %s", name, line)
			}
		}
	}
}

func (s *swarm) stepClock(host string, d time.Duration) {
	s.Helper()
	s.Logf("== the clock of %s is now off by %v", host, d)
	if err := s.Hosts[host].StepClock(s.Ctx, d); err != nil {
		s.Fatal(err)
	}
}

// stepLeaderClock changes the leader's clock. The leader must detect this, transfer
// leadership and log the reason. No other manager may start an election, and writes must
// continue.
func (s *swarm) stepLeaderClock(d time.Duration) {
	s.Helper()
	lead := s.leader("m1")
	next := s.others(lead)[0]
	s.startWriters(s.names...)
	s.awaitWrites(5)
	s.stepClock(lead, d)
	s.awaitWrites(5)
	s.checkCreationTime()
	s.Until(next, `ctl node ls --format '{{.Hostname}} {{.ManagerStatus}}' | grep -c -v '^`+lead+` Leader' | grep -q 4 && echo transferred`, "transferred")
	if log := s.Hosts[lead].LogTail(1 << 20); !strings.Contains(log, "the leader's clock differs from the other managers' clocks") {
		s.Errorf("%s transferred leadership without logging the reason", lead)
	}
	s.awaitWrites(5)
	s.stepClock(lead, 0)
	s.awaitWrites(5)
	s.stopWriters("the leader's clock stepped by " + d.String())
	s.awaitManagers(next)
}

// checkCreationTime checks that new objects have the correct time, even in the first write after a
// change of the leader's clock.
func (s *swarm) checkCreationTime() {
	s.Helper()
	s.Must("m1", "ctl service create --quiet --detach --replicas 0 --name now alpine")
	text := strings.TrimSpace(s.Must("m1", "ctl service inspect now --format '{{json .CreatedAt}}'"))
	at, err := time.Parse(`"`+time.RFC3339Nano+`"`, text)
	if err != nil || time.Since(at).Abs() > time.Minute {
		s.Errorf("the new service has the creation time %s (%v), off by %v", text, err, time.Since(at))
	}
	s.Must("m1", "ctl service rm now")
}

// stepFollowerClock changes a follower's clock, which must have no effect.
func (s *swarm) stepFollowerClock(d time.Duration) {
	s.Helper()
	lead := s.leader("m1")
	s.startWriters(s.names...)
	s.stepClock(s.others(lead)[0], d)
	s.awaitWrites(400) // long enough for two clock checks of the leader
	s.stepClock(s.others(lead)[0], 0)
	s.awaitWrites(5)
	s.stopWriters("a follower's clock stepped by " + d.String())
	if now := s.leader("m1"); now != lead {
		s.Errorf("%s leads after a follower's clock changed, want still %s", now, lead)
	}
}

// setFollowerClockBack sets a follower's clock back by a day. The follower must replace the
// connections that gRPC closes, although certificates are not valid yet by its clock. The
// swarm and the host must report the clock skew.
func (s *swarm) setFollowerClockBack() {
	s.Helper()
	lead := s.leader("m1")
	late := s.others(lead)[0]
	s.startWriters(s.names...)
	s.stepClock(late, -24*time.Hour)
	s.Until(lead, "ctl node inspect --pretty "+late, "behind the swarm's clock, according to manager")
	s.Until(lead, "ctl explain "+late, late+": its clock is 2") // the leader may still show an earlier difference
	s.Until(late, "ctl info", "behind the swarm's clock, according to manager")
	s.awaitWrites(400)
	s.stepClock(late, 0)
	s.Until(late, "ctl info | grep -c Clock: || true", "0")
	s.awaitManagers(late)
	s.stopWriters("a follower's clock a day behind")
	if now := s.leader("m1"); now != lead {
		s.Errorf("%s leads, want still %s", now, lead)
	}
}

// checkRestartDelays creates a task that fails repeatedly. Each restart must follow after its
// delay, although log time is wrong.
func (s *swarm) checkRestartDelays(name string) {
	s.Helper()
	s.Must("m1", "ctl service create --quiet --detach --restart-delay 1s --name "+name+" alpine sh -c 'exit 1'")
	s.Until("m1", "test $(ctl service ps -q "+name+" | wc -l) -ge 4 && echo followed", "followed")
	s.Must("m1", "ctl service rm "+name)
}

// stepWorkerClock sets a worker's clock forward and back, each for longer than a lease. The
// worker must keep its session or open another at once, and its containers must continue.
func (s *swarm) stepWorkerClock() {
	s.Helper()
	for _, d := range []time.Duration{24 * time.Hour, -30 * time.Minute} {
		s.stepClock("w1", d)
		for range 2 { // five seconds each
			s.Must("m1", "ctl service create --quiet --name there --constraint node.hostname==w1 alpine sleep 999999")
			s.Must("m1", "ctl service rm there")
		}
		s.Until("m1", "ctl node ls --format '{{.Hostname}} {{.Status}}'", "w1 Ready")
		s.stepClock("w1", 0)
	}
}

// stepWorkerClockPastExpiry sets a worker's clock past the expiry of the managers' certificates, for
// longer than a lease. The open session must continue. After a network failure, the
// worker can open no other session, and must report the reason and its clock skew.
func (s *swarm) stepWorkerClockPastExpiry() {
	s.Helper()
	s.stepClock("w1", 8*24*time.Hour)
	s.Until("m1", "ctl node inspect --pretty w1", "ahead of the swarm's clock, according to manager")
	if err := s.Hosts["w1"].Unplug(); err != nil {
		s.Fatal(err)
	}
	s.Until("m1", "ctl node ls --format '{{.Hostname}} {{.Status}}'", "w1 Down")
	s.Until("w1", "ctl info 2>&1", "no session with a manager for") // a shorter outage breaks no connection
	if err := s.Hosts["w1"].Plug(); err != nil {
		s.Fatal(err)
	}
	s.Until("w1", "ctl info", "and the local clock shows")
	s.Until("w1", "ctl info", "ahead of the swarm's clock, according to manager")
	s.Must("w1", "ctl explain self", "w1: no session with a manager for ", "and the local clock shows")
	s.Must("m1", "ctl explain w1", "w1: it is down for ", "w1: its clock is ", " ahead of the swarm's clock\n  run the command on the machine\n  next: timedatectl\n")
	s.stepClock("w1", 0)
	s.Until("m1", "ctl node ls --format '{{.Hostname}} {{.Status}}'", "w1 Ready")
}
