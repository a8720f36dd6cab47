//go:build lab

package membership

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/testenv"
)

// join joins a host with the token of a role.
func (s *swarm) join(host, role, through string) {
	s.Helper()
	token := strings.TrimSpace(s.Must(through, "ctl swarm join-token -q "+role))
	s.Must(host, "ctl swarm join --token "+token+" "+through+":2377", "as a "+role)
}

// restartDaemon kills a host's daemon with SIGKILL and restarts it.
func (s *swarm) restartDaemon(host string) {
	s.Helper()
	if err := s.Hosts[host].KillDaemon(s.Ctx); err != nil {
		s.Fatal(err)
	}
	s.startDaemon(host)
}

func (s *swarm) startDaemon(host string) {
	s.Helper()
	if err := s.Hosts[host].StartDaemon(s.Ctx); err != nil {
		s.Fatal(err)
	}
	s.Until(host, "ctl info", "Swarm:")
}

// row returns a command that prints the host's row without the name, or nothing if there
// is none.
func row(host string) string {
	return `ctl node ls | sed 's/ \* /   /' | grep '  ` + host + `  ' | tr -s ' '`
}

// TestDaemonKilledDuringRoleChange kills a node's daemon at random moments during its
// promotion and demotion. The role change must always complete, and the node's container
// must not restart.
func TestDaemonKilledDuringRoleChange(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, "m1", "w1")
	s.join("w1", "worker", "m1")
	s.Must("m1", "ctl service create --name still --constraint node.hostname==w1 alpine sleep 1000000", "converged")
	pid := s.Must("w1", "busybox pidof sleep")
	for range 6 {
		for _, turn := range []struct {
			command string
			most    time.Duration
			becomes string
		}{{"promote", 2500 * time.Millisecond, "Ready Active Reachable"}, {"demote", 300 * time.Millisecond, "Ready Active dev"}} {
			after := rand.N(turn.most)
			s.Must("m1", "ctl node "+turn.command+" --detach w1")
			<-time.After(after)
			t.Logf("== SIGKILL %v after the %s", after, turn.command)
			s.restartDaemon("w1")
			s.Until("m1", row("w1"), turn.becomes[:strings.LastIndex(turn.becomes, " ")])
			if turn.command == "promote" {
				s.Until("m1", row("w1"), turn.becomes)
			} else {
				s.Until("w1", "ctl info", "Is Manager: false")
			}
		}
	}
	if got := s.Must("w1", "busybox pidof sleep"); got != pid {
		t.Errorf("the container is process %q, want %q", got, pid)
	}
	s.killDaemon("w1")
	s.Until("m1", "ctl explain w1", "w1: no contact for ")
}

// TestRejoinedNodeSurvivesRestart checks that the new identity is on the
// disk, and not only in the memory of the daemon that left.
func TestRejoinedNodeSurvivesRestart(t *testing.T) {
	s := newSwarm(t, "m1", "w1")
	s.join("w1", "worker", "m1")
	s.Must("w1", "ctl swarm leave", "left the swarm")
	s.Until("m1", row("w1"), "Down")
	s.Must("m1", "ctl explain w1", "w1: it is down", "\n  node has left the swarm\n")
	s.Must("m1", "ctl node rm w1")
	s.join("w1", "worker", "m1")
	s.restartDaemon("w1")
	s.Until("w1", "ctl info", "Swarm: active")
	// A node that leaves during its promotion leaves no member in the raft group.
	s.Must("m1", "ctl node promote --detach w1")
	s.Until("m1", "ctl node inspect m1 w1", `"Voter": false`)
	s.Must("w1", "ctl swarm leave --force", "left the swarm")
	s.Until("m1", "ctl info", " Managers: 1")
}

// TestManagerReturnsAtAnotherAddress changes the address of one of two managers. The
// group has no quorum until the other manager reaches it there.
func TestManagerReturnsAtAnotherAddress(t *testing.T) {
	s := newSwarm(t, "m1", "m2")
	s.join("m2", "manager", "m1")
	old := s.Hosts["m2"].Address().String()
	next := old[:strings.LastIndex(old, ".")] + ".200"
	if err := s.Hosts["m2"].KillDaemon(s.Ctx); err != nil {
		t.Fatal(err)
	}
	s.Until("m1", "ctl explain m2", "the swarm has no leader, because too few managers respond\n  m2 ("+old+":2377) has not responded since ")
	s.Must("m2", "busybox ip addr add "+next+"/24 dev eth0 && busybox ip addr del "+old+"/24 dev eth0 && busybox ip addr replace "+next+"/24 dev eth0")
	s.startDaemon("m2")
	s.Until("m1", "ctl node inspect m2", next+":2377")
	s.Until("m1", row("m2"), "Ready Active Reachable")
	s.Must("m2", "ctl node update --label-add at=home m1")
}

// TestAManagerWaitsForItsPrivateAddress starts a manager while the interface of its
// listen address has no address. It must not open its port on the other interface.
func TestAManagerWaitsForItsPrivateAddress(t *testing.T) {
	s := newSwarm(t, "m1")
	private := s.Hosts["m1"].Address().String()
	s.Must("m1", "busybox ip link add pub type veth && busybox ip addr add 203.0.113.9/24 dev pub && busybox ip link set pub up")
	s.Must("m1", "ctl swarm leave --force && ctl swarm init --listen-addr "+private+" --advertise-addr "+private)
	if err := s.Hosts["m1"].KillDaemon(s.Ctx); err != nil {
		t.Fatal(err)
	}
	s.Must("m1", "busybox ip addr del "+private+"/24 dev eth0")
	s.startDaemon("m1")
	s.Until("m1", "ctl info", "the address is missing on this machine")
	s.Must("m1", "ctl explain self", "m1: ", "the address is missing on this machine")
	if got := s.Must("m1", "busybox netstat -ltn"); strings.Contains(got, ":2377 ") {
		t.Errorf("the manager listens while its address is missing:\n%s", got)
	}
	s.Must("m1", "busybox ip addr add "+private+"/24 dev eth0")
	s.Until("m1", row("m1"), "Ready Active Leader")
	if got := s.Must("m1", "busybox netstat -ltn"); !strings.Contains(got, private+":2377 ") {
		t.Errorf("the manager does not listen at its own address:\n%s", got)
	}
}

// TestRolledBackLogIsRefusedAndRepaired restores an older copy of a manager's log.
// The manager must refuse to take part and name a remedy, which must work.
func TestRolledBackLogIsRefusedAndRepaired(t *testing.T) {
	s := newSwarm(t, "m1", "m2", "m3")
	s.join("m2", "manager", "m1")
	s.join("m3", "manager", "m1")
	s.Must("m1", "ctl service create --name still --constraint node.hostname==m3 alpine sleep 1000000", "converged")
	pid := s.Must("m3", "busybox pidof sleep")
	if err := s.Hosts["m3"].KillDaemon(s.Ctx); err != nil {
		t.Fatal(err)
	}
	s.Must("m3", "cp -a /var/lib/skep/raft /var/lib/skep/copy")
	s.startDaemon("m3")
	s.Until("m1", row("m3"), "Ready Active Reachable")
	s.Must("m1", "for i in 1 2 3 4; do ctl node update --label-add y=$i m3; done")
	s.Until("m3", "ctl node inspect m3", `"y": "4"`)
	if err := s.Hosts["m3"].KillDaemon(s.Ctx); err != nil {
		t.Fatal(err)
	}
	s.Must("m3", "rm -rf /var/lib/skep/raft && mv /var/lib/skep/copy /var/lib/skep/raft")
	s.startDaemon("m3")
	s.Until("m3", "ctl info", "it must rejoin")
	s.Must("m3", "ctl explain self", "m3: ", "it must rejoin: on another manager run ")
	s.Until("m1", "ctl explain m3", "m3: the other managers do not reach it\n")
	s.Must("m1", "ctl node demote m3", "demoted")
	s.Must("m1", "ctl node promote m3", "promoted")
	s.Until("m3", "ctl node ls", "Leader")
	if got := s.Must("m3", "busybox pidof sleep"); got != pid {
		t.Errorf("the container is process %q, want %q", got, pid)
	}
}
