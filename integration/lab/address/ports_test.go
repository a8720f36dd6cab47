//go:build lab

package address

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"syscall"
	"testing"
)

func TestAFloatingAddressOffersOnlyThePublishedPorts(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, manager)
	s.Must(manager, "ctl node ls", "FLOATING ADDRESS")
	for _, host := range []string{laptop, manager, worker} {
		s.step("to the host "+host, func(s *swarm) { s.offersOnlyPublishedPorts(s.namespace(host)) })
	}
	s.Must(manager, "ctl team create --allow network=shop bank")
	s.Must(manager, create+"--name bank_app --mode global --network shop --userns private --limit-memory 64M alpine sleep 1d")
	for service, hosts := range map[string][]string{"web": {manager, worker}, "bank_app": {worker}} { // teams do not run on managers
		for _, host := range hosts {
			s.step("to a container of "+service+" on "+host, func(s *swarm) { s.offersOnlyPublishedPorts(s.container(service, host)) })
		}
	}
	s.step("to a container of a team on the holder", func(s *swarm) {
		s.moveTo(worker)
		s.offersOnlyPublishedPorts(s.container("bank_app", worker))
	})
	s.step("the address of another machine is refused", refuseTakenAddress)
	s.step("an address outside the subnets needs announce=false", serveRoutedAddress)
	s.step("a removed address is gone", func(s *swarm) {
		s.forEach(manager, "ctl swarm update --address-rm $a")
		s.await(s.heldBy())
		s.Until(manager, "ctl node ls | grep FLOATING", "")
		for _, name := range nodes {
			s.Until(name, fmt.Sprintf("{ nft list ruleset; ip route show table all; } | grep -wF -e %s -e %s", s.addresses[0], s.addresses[1]), "")
		}
	})
}

// container returns the network namespace of a service's task on a host.
func (s *swarm) container(service, host string) string {
	s.Helper()
	task := s.Must(manager, "ctl service ps -q --no-trunc --filter desired-state=running --filter node="+host+" "+service)
	return s.Hosts[host].MachinePath("/run/skep/netns/" + strings.TrimSpace(task))
}

func (s *swarm) offersOnlyPublishedPorts(namespace string) {
	s.Helper()
	s.await(s.answersIn(namespace))
	s.now(s.refuses(namespace, 2377))
}

// refuses is true if a connection from a network namespace to a port is refused.
func (s *swarm) refuses(namespace string, port uint16) condition {
	return func(a netip.Addr) error {
		c, err := s.dial(namespace, a, port)
		switch {
		case err == nil:
			return errors.Join(fmt.Errorf("port %d is open at %s", port, a), c.Close())
		case errors.Is(err, syscall.ECONNREFUSED):
			return nil
		}
		return fmt.Errorf("%w, want a refusal", err)
	}
}

func (s *swarm) ownAddresses(host string) [2]netip.Addr {
	return [2]netip.Addr{s.Hosts[host].Address(), s.Hosts[host].IPv6Address()}
}

// isRefused checks that the addresses cannot be added.
func (s *swarm) isRefused(options, reason string) {
	s.Helper()
	for _, a := range s.addresses {
		s.MustExit(manager, "ctl swarm update --address-add address="+a.String()+options, 1, reason)
	}
}

func refuseTakenAddress(s *swarm) {
	s.addresses = s.ownAddresses(laptop)
	s.isRefused("", "another machine has")
	s.now(s.heldBy())
}

func serveRoutedAddress(s *swarm) {
	s.addresses = s.Lab.SpareAddresses(1)
	s.isRefused(",constraint=node.hostname==none", "no node can announce")
	s.addresses = [2]netip.Addr{netip.MustParseAddr("203.0.113.7"), netip.MustParseAddr("2001:db8::7")}
	s.isRefused("", "no node can announce")
	s.forEach(manager, "ctl swarm update --address-add address=$a,announce=false")
	for _, name := range nodes {
		s.routeThrough(name)
		s.offersOnlyPublishedPorts(s.namespace(laptop))
	}
	s.now(s.heldBy())
}

// routeThrough lets the laptop send its packets for the addresses to a node.
func (s *swarm) routeThrough(node string) {
	s.Helper()
	for i, a := range s.addresses {
		s.Must(laptop, fmt.Sprintf("ip route replace %s via %s", a, s.ownAddresses(node)[i]))
	}
}
