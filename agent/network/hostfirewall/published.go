package hostfirewall

import (
	"context"
	"errors"
	"net/netip"

	"github.com/skep-project/skep/agent/network/hostfirewall/firewalld"
	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/internal/phrase/hostfault"
)

// A Closed is a port to which one firewall admits no other machine.
type Closed struct {
	Port Port
	// Firewall is "ufw", "firewalld", "nftables" or "iptables".
	Firewall string
	// Fix is the command line that opens the port. It is empty if no command does.
	Fix string
}

// Fault returns the port and the firewall as managers read them.
func (c Closed) Fault() hostfault.ClosedPort {
	return hostfault.ClosedPort{Firewall: c.Firewall, Port: c.Port.String()}
}

// ClosedPublishedPorts is [ClosedAmong] for the ports that the host publishes now.
func ClosedPublishedPorts(ctx context.Context) ([]Closed, error) {
	published, err := nftables.ReadPublishedPorts()
	if err != nil {
		return nil, err
	}
	var ports []Port
	for _, p := range published {
		ports = append(ports, Port(p))
	}
	return ClosedAmong(ctx, ports)
}

// ClosedAmong returns the ports that a firewall closes on all links to other machines. It judges by IPv4, unless the host has only
// IPv6 addresses. With an error, it also returns what it has found.
func ClosedAmong(ctx context.Context, ports []Port) (closed []Closed, err error) {
	if len(ports) == 0 || !foreign.HasInputRules(ctx) {
		return nil, nil
	}
	config, configErr := firewalld.Read(ctx)
	filters, filtersErr := foreign.ReadInputFilters(ctx)
	arrivals, err := arrivalsAt(netip.Addr{})
	if err != nil {
		return nil, err
	}
	for _, f := range filters {
		in := input{f, config, arrivals}
		for _, p := range ports {
			if refused := in.refused(p, in.Refuses); len(refused) == len(arrivals) {
				closed = append(closed, Closed{p, f.Program, in.openCommand(p, refused[0])})
			}
		}
	}
	return closed, errors.Join(configErr, filtersErr)
}
