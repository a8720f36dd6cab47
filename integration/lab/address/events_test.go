//go:build lab

package address

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

func TestAFloatingAddressSurvivesTheLossOfItsHolder(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, worker)
	s.step("a restart of the daemon changes nothing", func(s *swarm) { s.restartHolder(worker) })
	s.step("a drain returns after the move", func(s *swarm) {
		s.Must(manager, "ctl node update --availability drain "+worker)
		s.now(s.heldByOneOf(manager, spare))
		s.now(s.servedBy(manager, spare))
		s.Must(manager, "ctl node update --availability active "+worker)
		s.await(s.servedBy(nodes...))
		s.now(s.heldByOneOf(manager, spare))
	})
	s.step("the holder loses power with the quorum", func(s *swarm) {
		s.moveTo(manager)
		s.check(s.Hosts[manager].Kill())
		s.await(s.heldByOneOf(worker, spare))
		s.await(s.servedBy(worker, spare))
	})
	s.step("a node that leaves keeps no address", func(s *swarm) {
		s.Must(worker, "ctl swarm leave --force")
		s.await(s.heldBy(spare))
		s.await(s.servedBy(spare))
		s.Must(spare, "ctl swarm leave --force")
		s.now(s.heldBy())
	})
}

// restartHolder stops the daemon and later kills it. The addresses stay, and so do their connections.
func (s *swarm) restartHolder(holder string) {
	s.Helper()
	open := map[netip.Addr]net.Conn{}
	s.now(func(a netip.Addr) (err error) {
		open[a], err = s.dial(s.namespace(laptop), a, webPort)
		return err
	})
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		s.endDaemon(holder, signal)
		s.now(s.heldBy(holder))
		s.now(s.servedBy(nodes...))
		s.startDaemon(holder)
		s.Until(holder, "ctl network check >/dev/null && echo passed", "passed")
		s.now(s.servedBy(nodes...))
		s.now(s.heldBy(holder))
	}
	s.now(func(a netip.Addr) error {
		_, err := request(open[a])
		return err
	})
}

func (s *swarm) endDaemon(host string, signal syscall.Signal) {
	s.Helper()
	daemon := s.Hosts[host].Daemon()
	s.check(daemon.Signal(s.Ctx, signal))
	_, err := daemon.Wait(s.Ctx)
	s.check(err)
}

// withAndWithoutQuorum runs a long test in two swarms, in which the worker is the holder and the spare node the other candidate. The
// task on the manager's host answers in both.
func withAndWithoutQuorum(t *testing.T, test func(*swarm)) {
	t.Helper()
	testenv.Long(t)
	t.Parallel()
	for name, hasQuorum := range map[string]bool{"with a quorum": true, "without a quorum": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSwarm(t, worker)
			s.setCandidates(worker, spare)
			if !hasQuorum {
				s.endDaemon(manager, syscall.SIGTERM)
			}
			test(s)
		})
	}
}

func TestAnAddressStaysInARestartAndMovesAfterAPowerCut(t *testing.T) {
	withAndWithoutQuorum(t, func(s *swarm) {
		s.restartHolder(worker)
		s.check(s.Hosts[worker].Kill())
		s.await(s.heldBy(spare))
		s.await(s.servedBy(manager, spare))
		if s.Hosts[manager].DaemonRuns() {
			s.await(s.listedAt(spare))
			s.powerOn(worker)
			s.await(s.servedBy(nodes...))
			s.now(s.heldBy(spare))
		}
	})
}

func TestAnAddressMovesBeforeAShutdown(t *testing.T) {
	withAndWithoutQuorum(t, func(s *swarm) {
		s.endDaemon(worker, syscall.SIGPWR)
		s.now(s.heldBy(spare))
		s.check(s.Hosts[worker].Kill())
		s.await(s.servedBy(manager, spare))
	})
}

func TestAnAddressExpiresWhileItsDaemonStaysAway(t *testing.T) {
	withAndWithoutQuorum(t, func(s *swarm) {
		s.endDaemon(worker, syscall.SIGKILL)
		s.awaitWithin(expiryLimit, s.heldBy(spare))
		s.await(s.answersIn(s.namespace(laptop)))
		if !s.Hosts[manager].DaemonRuns() {
			s.endDaemon(spare, syscall.SIGKILL)
			s.awaitWithin(expiryLimit, s.heldBy())
			s.startDaemon(worker)
			s.await(s.heldBy(worker))
		}
	})
}

func TestOneHolderStaysAndAnnouncesAfterASplit(t *testing.T) {
	withAndWithoutQuorum(t, func(s *swarm) {
		s.check(s.Lab.Partition(s.Ctx, s.Hosts[worker], s.Hosts[spare], lab.Both))
		s.await(s.heldBy(worker, spare))
		s.await(s.answersIn(s.namespace(laptop)))
		s.check(s.Lab.Heal(s.Ctx))
		s.await(func(a netip.Addr) error { // the laptop sends nothing, so only an announcement changes its entry
			holders, entry := s.holders(a), s.Must(laptop, "ip neighbour show "+a.String())
			if len(holders) != 1 || !strings.Contains(entry, s.Hosts[holders[0]].HardwareAddress()) {
				return fmt.Errorf("the holders are %v, and the laptop has %q; want one, and its hardware address", holders, entry)
			}
			return nil
		})
		s.await(s.servedBy(nodes...))
	})
}

func TestTheHolderYieldsToAnotherMachine(t *testing.T) {
	withAndWithoutQuorum(t, func(s *swarm) {
		s.forEach(laptop, "ip address add $a dev eth0 nodad")
		s.await(s.heldBy())
		s.forEach(laptop, "ip address flush dev eth0 to $a")
		s.await(s.heldByOneOf(worker, spare))
		s.await(s.servedBy(nodes...))
	})
}

func TestAHolderWithoutADataPathHandsOver(t *testing.T) {
	withAndWithoutQuorum(t, func(s *swarm) {
		s.Must(worker, "nft 'table ip cut { chain in { type filter hook input priority -5; udp dport 51820 drop; }; }'")
		s.await(s.heldBy(spare))
		s.await(s.servedBy(manager, spare))
		s.Must(worker, "nft delete table ip cut")
		s.await(s.servedBy(nodes...))
		s.now(s.heldBy(spare))
	})
}

func TestADrainHarmsNoClientThatIgnoresAnnouncements(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	s := newSwarm(t, worker)
	s.setCandidates(worker, spare)
	s.forEach(laptop, "ip neighbour replace $a dev eth0 nud permanent lladdr "+s.Hosts[worker].HardwareAddress())
	s.Must(manager, "ctl node update --availability drain "+worker)
	s.now(s.heldBy(spare))
	s.now(s.servedBy(manager, spare))
	s.step("the last candidate keeps the address", func(s *swarm) {
		s.forEach(laptop, "ip neighbour delete $a dev eth0")
		s.Must(manager, "ctl node update --availability drain "+spare)
		s.now(s.servedBy(manager))
		s.now(s.heldBy(spare))
	})
}

func TestAnAddressForWhichTheNetworkAnswersNeedsAnnounceFalse(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	s := newSwarm(t, worker)
	s.addresses = s.Lab.SpareAddresses(1)
	s.forEach(laptop, "ip address add $a dev eth0 nodad")
	s.isRefused("", "another machine has")
	s.forEach(manager, "ctl swarm update --address-add address=$a,announce=false")
	s.forEach(laptop, "ip address flush dev eth0 to $a")
	s.routeThrough(spare)
	s.await(s.servedBy(nodes...))
	s.now(s.heldBy())
}
